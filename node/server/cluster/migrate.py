"""The source's side of MIGRATE. The runtime does the sending.

The node keeps serving while keys are in flight, however large they are. They can be read but not written,
because the copy that was sent would be outdated. A write waits for the migration to end and is then checked
again (`state/leaving_keys.py`). In cluster mode it is usually redirected.

A manual failover or a shutdown lets it finish first (`obligations.py`). Two failovers can still intervene:

- This node was demoted by force. The keys stay on both nodes, and MIGRATE reports an I/O error. Our dataset
  must match the new primary's: a key that we deleted by ourselves would be missing after our next promotion.
- The target was failed over. Its successor may lack keys that the target stored while it was cut off, so we
  send them to the successor too.

Keys for which the target has not answered stay here, and may be there as well (`doubt_log.py`).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from shoal.cluster.addressing import Addressing
from shoal.cluster.slots import key_slot
from shoal.node.dataset.database import Database
from shoal.node.dataset.types.hashes import ExpiringHash
from shoal.node.resp.replies import OK, CommandError, Reply, Status
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.clients.blocked_on_keys import BlockedOnKeys
from shoal.node.server.cluster.doubt_log import DoubtLog
from shoal.node.server.runner import CommandRunner
from shoal.node.server.state.client_state import BlockReason
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import MigrateKeys

if TYPE_CHECKING:
    from shoal.cluster.state.node import Node

CONNECT_ERROR = "IOERR error or timeout connecting to the client"
WRITE_ERROR = "IOERR error or timeout writing to target instance"
READ_ERROR = "IOERR error or timeout reading from target instance"
FAILOVER_ERROR = "IOERR a failover began meanwhile: the keys were sent, but not deleted here"
NO_KEY = Status(b"NOKEY")


def migration_target(context: ServerContext, slot: int, host: str, port: int) -> Node | None:
    """The node at this address, if the slot is migrating to it."""
    towards = context.cluster.view.migrating.get(slot) if context.cluster is not None else None
    return towards if towards is not None and _has_peer_address(towards, host, port) else None


def is_member_address(context: ServerContext, host: str, port: int) -> bool:
    """Whether this node knows another member of its cluster by this address."""
    members = [] if context.cluster is None else context.cluster.view.others()
    return any(_has_peer_address(node, host, port) for node in members)


def _has_peer_address(node: Node, host: str, port: int) -> bool:
    return host == node.ip and port in (node.tcp_port, node.tls_port)


def peer_address_for(context: ServerContext, slot: int, host: str, port: int) -> tuple[str, int]:
    """Translate a member's client address to its peer address. Return any other address unchanged.

    A tool names the target as the tool reaches it. From this node, that address may lead nowhere.
    """
    if context.cluster is None or migration_target(context, slot, host, port):
        return host, port
    view = context.cluster.view
    members = [node for node in view.others() if _has_client_address(node, host, port)]
    if view.migrating.get(slot) in members:  # a lost node may have had the same address
        members = [view.migrating[slot]]
    if len(members) != 1:
        return host, port
    return members[0].ip, Addressing(tls=context.config.tls_cluster).port(members[0])


def _has_client_address(node: Node, host: str, port: int) -> bool:
    """Whether the node announces this host and port to clients."""
    announced = node.client_address
    if not any(announced) or not node.ip:
        return False
    hosts = {announced.ipv4, announced.ipv6} - {""} or {node.ip}
    if hosts & {"127.0.0.1", "::1"}:
        hosts.add("localhost")  # redis-cli keeps the name under which it was given its first node
    ports = {announced.tcp_port, announced.tls_port} - {0} or {node.tcp_port, node.tls_port}
    return host in hosts and port in ports


class KeysInFlight:
    """Protects keys from writes while MIGRATE sends them, and deletes them afterwards."""

    def __init__(
        self,
        context: ServerContext,
        runner: CommandRunner,
        blocked: BlockedClients,
        blocked_on_keys: BlockedOnKeys,
        doubt_log: DoubtLog,
    ) -> None:
        self._context = context
        self._runner = runner
        self._blocked = blocked
        self._blocked_on_keys = blocked_on_keys
        self._doubt_log = doubt_log
        self._protected: set[int] = set()
        """The `id` of each request whose keys are protected. Two of them never share a key."""

    def begin(self, request: MigrateKeys) -> None:
        """Hold writes to the keys and ask the runtime to send them.

        `slot_target` is set if the keys leave with their migrating slot. They are then recorded first, so
        that after a crash it is known that the target may have copies.
        """
        self._protected.add(id(request))
        gates = self._context.gates
        gates.set_migrating_keys(gates.migrating_keys.union(request.names))
        self._hold_hashes(request, 1)
        if request.slot_target is not None:
            self._doubt_log.record_sent(moving.key for moving in request.keys)
        self._context.effects.append(request)

    def release_all(self) -> None:
        """Release all keys when this node becomes a replica. They will not be deleted on arrival."""
        self._protected.clear()
        self._release(self._context.gates.migrating_keys)

    def is_held(self, request: MigrateKeys) -> bool:
        """Whether the keys are still protected from writes."""
        return id(request) in self._protected

    def _release(self, keys: Iterable[bytes]) -> None:
        """Allow writes to these keys again, and serve the clients that are blocked on them."""
        gates = self._context.gates
        gates.set_migrating_keys(gates.migrating_keys.difference(keys))
        # A request, such as a script, has kept further MIGRATEs back until no key at all was in flight.
        if gates.holds_migrate and not gates.migrating_keys:
            gates.holds_migrate = False
        self._blocked_on_keys.release()

    def _hold_hashes(self, request: MigrateKeys, step: int) -> None:
        """Add `step` (1 or -1) to the hold count of each hash with expiring fields in the request.

        A held hash is copied before its fields expire, so that expiry cannot empty it before it is sent.
        """
        held = self._context.keyspace.held_values
        for value_id in [id(each.value) for each in request.keys if type(each.value) is ExpiringHash]:
            held[value_id] = held.get(value_id, 0) + step
            if not held[value_id]:
                del held[value_id]

    def _successor_of_target(self, request: MigrateKeys) -> Node | None:
        """The replica that has replaced the target, if there is one."""
        # `towards` is the node to which the slot was migrating when the keys were sent there.
        if self._context.cluster is None or request.towards is None:
            return None
        target = self._context.cluster.view.migrating.get(key_slot(request.names[0]))
        return None if target is request.towards else target

    def _send_again(self, request: MigrateKeys, successor: Node) -> None:
        """Continue a MIGRATE with the successor of its target. Its keys stay protected throughout."""
        port = Addressing(tls=self._context.config.tls_cluster).port(successor)
        self.begin(replace(request, host=successor.ip, port=port, towards=successor, is_repeat=True))
        self._protected.discard(id(request))
        self._hold_hashes(request, -1)

    def _delete(self, database: Database, keys: Sequence[bytes]) -> None:
        """Delete keys that the target has stored, and propagate that."""
        are_in_one_slot = self._context.cluster is not None and not self._context.config.cluster_single_shard
        if are_in_one_slot:
            gone = database.delete_all(key_slot(keys[0]), keys)
        else:
            gone = [key for key in keys if database.delete(key)]
        for key in gone:
            database.changed(key, "del")
        if gone:
            self._runner.propagation.record_deletion(database.index, *gone)

    def doubt(self, request: MigrateKeys, unanswered: Sequence[bytes]) -> None:
        """Record keys that the target may have stored without confirming them. Call this before `finish`."""
        if request.slot_target is not None and self.is_held(request):
            self._doubt_log.add(unanswered, request.slot_target)

    def finish(self, request: MigrateKeys, restored: Sequence[bytes], error: str | None) -> None:
        """Delete the keys that the target confirmed, reply to MIGRATE and resume the held writes.

        `restored` has the confirmed keys, and `error` is the reply if the transfer has failed. The runtime
        calls this when it has finished sending.
        """
        database = request.session.db
        held = self.is_held(request)
        should_delete = not request.copy and bool(restored)
        if should_delete and held and (successor := self._successor_of_target(request)) is not None:
            self._send_again(request, successor)
            return
        self._protected.discard(id(request))
        self._release(request.names if held else ())
        self._hold_hashes(request, -1)
        if should_delete and not held:
            error = error or FAILOVER_ERROR
        elif should_delete:
            if not database.index:  # also in a closed slot, or a moved key would become a tombstone
                self._doubt_log.settle(restored)
            self._delete(database, restored)
        entry = request.session.last_entry
        assert entry is not None
        reply: Reply = OK if request.keys else NO_KEY
        if error is not None:
            reply = self._runner.failed(entry, CommandError(error))
        self._runner.finish_blocked(request.session, reply)
        for session in self._blocked.waiting_for(BlockReason.MIGRATE):
            self._blocked.unblock(session)
        self._blocked.run_pending(request.session)  # last, since its next command may be another MIGRATE
