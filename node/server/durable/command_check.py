"""Decides whether a command's reply must wait until a write quorum has confirmed the writes before it.

In durable mode, a reply must not show data that a failover could lose. A client's output waits unless it has
`skips_confirmation`. A `durability_problem` says why this node's data may be stale or unconfirmed.
"""

from __future__ import annotations

from shoal.node.commands.spec import Flag
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError
from shoal.node.server.state.client_state import ReplyMode
from shoal.node.server.state.command_entry import CommandEntry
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


def check_durable(gates: Gates, session: Session, entry: CommandEntry, argv: Arguments) -> None:
    """Note whether the command's reply must wait for confirmation.

    Raise CommandError if the command needs data that this node must not serve.
    """
    if is_confirmed_read(gates, session, entry, argv):
        session.skip_confirmation()
        return
    if uses_data(entry) and not gates.durability_problem:
        # Without a reply to hold, the client's next reply is its acknowledgment. That may be a timeout.
        if session.reply_mode is not ReplyMode.ON:
            session.has_silent_command = True
        elif session.has_silent_command and Flag.BLOCKING not in entry.spec.flags:
            session.has_silent_command = False
        if session.skips_confirmation:
            session.skips_confirmation = False
    else:
        session.skip_confirmation()
    if gates.durability_problem and (uses_data(entry) or entry.spec.name == "CLUSTER|SETSLOT"):
        raise CommandError(f"CLUSTERDOWN {gates.durability_problem}")


def is_confirmed_read(gates: Gates, session: Session, entry: CommandEntry, argv: Arguments) -> bool:
    """Whether a read may be answered although writes cannot be confirmed (see `unconfirmed_writes.py`)."""
    if gates.shows_no_unconfirmed is None or gates.has_linearizable_reads or not gates.cluster_ok:
        return False
    is_answered_now = session.transaction is None and session.reply_mode is ReplyMode.ON
    return is_answered_now and not session.has_silent_command and gates.shows_no_unconfirmed(entry, argv)


def is_frozen_read(gates: Gates, entry: CommandEntry) -> bool:
    """Whether a read must wait like a write, because a failover or a shutdown has frozen the stream.

    A linearizable read proves that this node still leads, by a marker in the replication stream that the
    replicas acknowledge. It may still share one that an earlier command has requested.
    """
    is_frozen = gates.pause.failover_until_ms or gates.pause.shutdown_until_ms
    needs_marker = gates.sends_markers and gates.has_linearizable_reads and is_about_keys(entry)
    return bool(is_frozen) and needs_marker and not gates.marker_requests


def is_about_keys(entry: CommandEntry) -> bool:
    """Like `uses_data`, but without sharded Pub/Sub, whose channels are only routed like keys."""
    return uses_data(entry) and not entry.spec.names_shard_channels


def uses_data(entry: CommandEntry) -> bool:
    """Whether the command reads or writes data that a failover could lose."""
    return _USES_DATA.get(entry.spec.name, entry.names_keys or bool(entry.flag_bits & _READS_OR_WRITES))
