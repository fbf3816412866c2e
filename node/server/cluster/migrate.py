"""MIGRATE as the server sees it: keys on their way to another node, and what happens when they arrive.

While keys are on their way the node keeps serving: they may be read, since they are still here, but not
written, since what was sent would then no longer be what is here. A write to one of them waits until
the move is over and is then decided anew (and, in cluster mode, most likely redirected). Every other
client goes on undisturbed, however large the keys are.

A failover may come between. A node that was demoted meanwhile must not touch its data, which are the new
primary's: a key it dropped by itself would be missing when it is promoted again. And while a manual failover
needs the stream to stand still, a DEL would come after the offset that was announced, and be lost. The keys
then stay, on both nodes, and the move reports an error, as when the target cannot be reached again.

Nor is a key deleted if the target was failed over meanwhile: its successor may lack what the target stored
while it was cut off, and told us of late.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cluster.slots import key_slot
from shoal.node.resp.replies import OK, CommandError
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.clients.blocked_on_keys import BlockedOnKeys
from shoal.node.server.clients.client_state import BlockReason
from shoal.node.server.context import ServerContext
from shoal.node.server.effects import MigrateKeys
from shoal.node.server.runner import CommandRunner

CONNECT_ERROR = "IOERR error or timeout connecting to the client"
WRITE_ERROR = "IOERR error or timeout writing to target instance"
READ_ERROR = "IOERR error or timeout reading from target instance"
REPLACED_ERROR = "IOERR the target was failed over meanwhile: the keys were sent, but not deleted here"
FAILOVER_ERROR = "IOERR a failover began meanwhile: the keys were sent, but not deleted here"


class KeysInFlight:
    """Protects keys from writes while MIGRATE sends them, and deletes them afterwards."""

    def __init__(
        self,
        context: ServerContext,
        runner: CommandRunner,
        blocked: BlockedClients,
        blocked_on_keys: BlockedOnKeys,
    ) -> None:
        self._context = context
        self._runner = runner
        self._blocked = blocked
        self._blocked_on_keys = blocked_on_keys

    def begin(self, request: MigrateKeys) -> None:
        """Hold writes to the keys, and the client, until the move is over."""
        self._context.gates.migrating_keys |= frozenset(request.names)
        self._context.effects.append(request)

    def give_up(self) -> None:
        """The data are another's from now on: what is on its way is not ours to delete when it arrives."""
        self._context.gates.migrating_keys = frozenset()
        self._blocked_on_keys.release()

    def is_held(self, request: MigrateKeys) -> bool:
        """Whether the keys are still as they were when the move began: until it ends or is given up."""
        return self._context.gates.migrating_keys.issuperset(request.names)

    def _was_replaced(self, request: MigrateKeys) -> bool:
        """Whether the target's replica took over: it may lack what the target stored while it was cut off."""
        if self._context.cluster is None or request.towards is None:
            return False
        return self._context.cluster.view.migrating.get(key_slot(request.names[0])) not in (
            None,
            request.towards,
        )

    def finish(self, request: MigrateKeys, restored: Sequence[bytes], error: str | None) -> None:
        """The move is over: delete the keys the target confirmed, answer, and let held writes go on."""
        database = request.session.db
        held = self._context.gates.migrating_keys.intersection(restored)
        self._context.gates.migrating_keys -= frozenset(request.names)
        if not request.copy and restored and self._was_replaced(request):
            error = error or REPLACED_ERROR
        elif not request.copy and restored and (self._context.gates.pause.failover_until_ms or not held):
            error = error or FAILOVER_ERROR
        elif not request.copy and restored:
            gone = (
                database.delete_all(key_slot(restored[0]), restored)
                if self._context.cluster is not None  # where all keys of one command are in one slot
                else [key for key in restored if database.delete(key)]
            )
            for key in gone:
                database.changed(key, "del")
            if gone:
                self._runner.propagation.record_deletion(database.index, *gone)
        self._blocked_on_keys.release()
        self._runner.finish_blocked(request.session, OK if error is None else CommandError(error))
        self._blocked.run_pending(request.session)
        for session in self._blocked.waiting_for(BlockReason.MIGRATE):
            self._blocked.unblock(session)
