"""The FAILOVER command: outside a cluster, a primary swaps roles with one of its replicas."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum

from shoal.cluster.effects import Level
from shoal.node.resp.replies import CommandError
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.state.client_pause import UNTIL_IT_ENDS
from shoal.node.server.state.context import ServerContext
from shoal.node.server.writes.replica import Replica
from shoal.node.server.writes.replication_stream import ReplicationStream

Address = tuple[str, int]


class FailoverState(Enum):
    """The stage of a FAILOVER. The values are the states that INFO reports."""

    NONE = "no-failover"
    WAITING = "waiting-for-sync"
    IN_PROGRESS = "failover-in-progress"


class CoordinatedFailover:
    """Runs one FAILOVER at a time.

    How it arises: an operator wants another node to be the primary, without losing a write.
    What goes wrong without the rule: the new primary starts while the old one still accepts writes, or before
    it has received the last of them.
    The rule: pause writes. Once a replica has acknowledged everything, become its replica and ask it to take
    over, with PSYNC … FAILOVER. Unpause only when it agrees. Writers then get READONLY.
    Why it ends: ABORT, a refusal or the optional timeout makes this node a writable primary again. With
    FORCE, the timeout hands over even to a replica that is behind.

    Source: Redis's documentation of FAILOVER.
    """

    def __init__(
        self,
        context: ServerContext,
        stream: ReplicationStream,
        blocked: BlockedClients,
        follow_primary: Callable[[str, int], None],
        become_primary: Callable[[], None],
    ) -> None:
        self._context = context
        self._stream = stream
        self._blocked = blocked
        self._follow_primary = follow_primary
        self._become_primary = become_primary
        self.state = FailoverState.NONE
        self._target: Address | None = None
        self._deadline_ms: int | None = None
        self._force = False

    def begin(self, target: Address | None, timeout_ms: int | None, *, force: bool, in_exec: bool) -> None:
        """Pause writes and wait for `target`, or any replica, to catch up.

        The writes of a transaction advance the offset only when it ends. So inside one (`in_exec`), a replica
        that lacks them would look caught up, and the handover is left to a later `tick`.
        """
        self.state = FailoverState.WAITING
        self._target = target
        self._force = force
        self._deadline_ms = None if timeout_ms is None else self._context.keyspace.steady_ms + timeout_ms
        self._context.gates.pause.failover_until_ms = UNTIL_IT_ENDS
        self._notice(f"FAILOVER requested to {_format(target)}." if target else "FAILOVER requested.")
        if not in_exec:
            self.tick()

    def check_target(self, target: Address) -> None:
        """Raise CommandError unless an online replica has this address."""
        replica = self._find(target)
        if replica is None:
            raise CommandError("ERR FAILOVER target HOST and PORT is not a replica.")
        if not replica.is_online:
            raise CommandError("ERR FAILOVER target replica is not online.")

    def tick(self) -> None:
        """Hand over if a replica has caught up, and enforce the timeout. Also runs after each ACK."""
        if self.state is not FailoverState.WAITING:
            return
        if self._context.gates.is_script_suspended:
            return  # it may belong to the transaction that has begun this failover
        if self._deadline_ms is not None and self._context.keyspace.steady_ms >= self._deadline_ms:
            if self._force and self._target is not None:
                self._notice(f"Failover to {_format(self._target)} time out exceeded, failing over.")
                self._hand_over(self._target)
            else:
                self.abort("Replica never caught up before timeout")
            return
        if self._context.gates.migrating_keys:
            return  # MIGRATE has yet to delete the keys that it is sending
        replicas = self._stream.attached
        offset = self._stream.history.offset
        candidates = replicas if self._target is None else [self._find(self._target)]
        for replica in candidates:
            if replica is not None and replica.has_applied(offset):
                target = (replica.host, replica.port)
                self._notice(f"Failover target {_format(target)} is synced, failing over.")
                self._hand_over(target)
                return

    def _find(self, target: Address) -> Replica | None:
        replicas = self._stream.attached
        return next((replica for replica in replicas if (replica.host, replica.port) == target), None)

    def _hand_over(self, target: Address) -> None:
        """Become the target's replica. In this state, the link's PSYNC asks it to take over."""
        self.state = FailoverState.IN_PROGRESS
        self._target = target
        self._follow_primary(*target)

    def agreed(self) -> None:
        """End the failover, because the target has accepted PSYNC and so is the primary now."""
        if self.state is FailoverState.IN_PROGRESS:
            self._end()

    def refused(self) -> None:
        """Abort the failover, because the target has answered PSYNC with an error."""
        if self.state is FailoverState.IN_PROGRESS:
            self.abort("Failover target rejected psync request")

    def abort(self, reason: str) -> None:
        """Remain or become the primary, and unpause writes."""
        destination = f" to {_format(self._target)}" if self._target is not None else ""
        self._notice(f"Aborting failover{destination}: {reason}")
        if self.state is FailoverState.IN_PROGRESS:
            self._become_primary()
        self._end()

    def _end(self) -> None:
        """Forget the failover, and unpause writes."""
        self.state = FailoverState.NONE
        self._target = None
        self._context.gates.pause.failover_until_ms = 0
        self._blocked.resume_paused()

    def _notice(self, text: str) -> None:
        self._context.log(Level.NOTICE, text)


def _format(target: Address) -> str:
    return f"{target[0]}:{target[1]}"
