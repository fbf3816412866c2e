"""Decides whether a command's reply must wait for confirmation, and whether it needs a marker of its own.

The replies of the compiled dispatcher always wait. That would also hold the PING of the replica which the
shard is waiting for. So a new client is not plain until it first uses the dataset.
"""

from __future__ import annotations

from shoal.node.commands.spec import Flag
from shoal.node.resp.replies import CommandError
from shoal.node.server.state.client_state import ReplyMode
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.gates import Gates
from shoal.node.server.state.session import Session

_READS_OR_WRITES = int(Flag.READONLY | Flag.WRITE)
_USES_DATA = {
    "CLUSTER|COUNTKEYSINSLOT": True,
    "CLUSTER|GETKEYSINSLOT": True,
    "DBSIZE": False,
    "FUNCTION|DUMP": True,
    "FUNCTION|LIST": True,
}
"""Exceptions to the flags. Tools close a slot once it is empty. DBSIZE is a statistic, like INFO."""


def check_durable(gates: Gates, session: Session, entry: CommandEntry) -> None:
    """Raise CommandError if the command needs data that this node must not serve."""
    uses_data = _uses_data(entry)
    if uses_data and not gates.durability_problem:
        # Without a reply to hold, the client's next reply is its acknowledgment. That may be a timeout.
        if session.reply_mode is not ReplyMode.ON:
            session.has_silent_command = True
        elif session.has_silent_command and Flag.BLOCKING not in entry.spec.flags:
            session.has_silent_command = False
        if session.skips_confirmation:
            session.skips_confirmation = False
    else:
        session.skip_confirmation()
    if gates.durability_problem and (uses_data or entry.spec.name == "CLUSTER|SETSLOT"):
        raise CommandError(f"CLUSTERDOWN {gates.durability_problem}")


def request_marker(context: ServerContext, entry: CommandEntry, *, may_write: bool) -> None:
    """Make this turn end with a marker, if the command that is about to run needs one.

    How it arises: a primary has been replaced and does not know it yet. A DEL finds no key there.
    Why it matters: nothing has changed, so no marker would hold the reply. But the shard has that key.
    The rule: every write command needs a marker, and with linearizable reads every read does. The compiled
    dispatcher does not ask for one, so its gate stays closed until the turn's first such command has come
    here. That command's marker covers the others.

    Without enough replicas, writes are refused. A script that gets here all the same can only read.
    """
    if _is_linearizable_read(context, entry) or (
        may_write and _is_about_keys(entry) and not context.gates.lacks_durable_replicas
    ):
        context.gates.awaits_command = False


def check_can_confirm(context: ServerContext, entry: CommandEntry) -> None:
    """While the shard lacks replicas, raise CommandError for a read that would need one."""
    if _is_linearizable_read(context, entry):
        raise CommandError("NOREPLICAS Not enough good replicas to confirm a read.")


def is_frozen_read(context: ServerContext, entry: CommandEntry) -> bool:
    """Whether a read must wait like a write, because a failover or a shutdown allows no marker now."""
    gates = context.gates
    is_frozen = gates.pause.failover_until_ms or gates.pause.shutdown_until_ms
    return bool(is_frozen) and gates.awaits_command and _is_linearizable_read(context, entry)


def _is_linearizable_read(context: ServerContext, entry: CommandEntry) -> bool:
    return context.config.cluster_durable_linearizable_reads and _is_about_keys(entry)


def _is_about_keys(entry: CommandEntry) -> bool:
    return _uses_data(entry) and not entry.spec.names_shard_channels


def _uses_data(entry: CommandEntry) -> bool:
    return _USES_DATA.get(entry.spec.name, entry.names_keys or bool(entry.flag_bits & _READS_OR_WRITES))
