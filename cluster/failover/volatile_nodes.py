"""Tracks the nodes that lose their data with their process, so that their shard does not wait for them.

A node is *volatile* if it has neither save rules nor an AOF, has loaded no keys and has saved no snapshot.
An incidental one, as of a full sync, counts only while the node is a primary.
It says so in its headers. The shard's other nodes keep that in nodes.conf, for after their own restart.
Any other node, and one that cannot say, may come back with data.

A replica may save a snapshot while its primary is down. If that primary then serves without it, the replica
keeps a copy when it returns (see `last_copy.py` in the server).
"""

from __future__ import annotations

from shoal.cluster.bus.messages import Header, MessageFlag
from shoal.cluster.events import LinkClosed
from shoal.cluster.failover.context import FailoverContext
from shoal.cluster.health import records
from shoal.cluster.membership import pings
from shoal.cluster.state.context import Context
from shoal.cluster.state.node import Node


def start(context: Context) -> None:
    context.myself.is_volatile = not context.settings.has_persistence and context.dataset.is_empty()


def note_own_files(context: Context) -> None:
    """Stop being volatile. The announcement cannot wait, because SHUTDOWN SAVE exits right after its save."""
    if not _has_incidental_file(context):
        _announce(context, is_volatile=False)


def follow_role(context: Context) -> None:
    """With an incidental snapshot, be volatile exactly as a replica. Runs after every event."""
    if _has_incidental_file(context):
        _announce(context, is_volatile=context.myself.is_replica)


def _has_incidental_file(context: Context) -> bool:
    return not context.settings.has_persistence and context.dataset.is_snapshot_incidental()


def _announce(context: Context, *, is_volatile: bool) -> None:
    if context.myself.is_volatile != is_volatile:
        context.myself.is_volatile = is_volatile
        pings.broadcast_pong(context)


def receive_header(context: Context, sender: Node, header: Header) -> None:
    is_volatile = MessageFlag.VOLATILE in header.message_flags
    if is_volatile != sender.is_volatile:
        sender.is_volatile = is_volatile
        if sender.is_in_shard_of(context.myself):
            context.persist(fsync=not is_volatile)


def on_closed(context: FailoverContext, node: Node, event: LinkClosed) -> None:
    """Note if a node's bus port has refused us. `refused_ms` is only set if we have reached it before."""
    if event.refused and node.is_volatile and node.is_in_shard_of(context.myself):
        context.volatile_exits_ms[node.id] = context.now_ms


def has_lost_data(context: FailoverContext, node: Node) -> bool:
    """Whether a volatile node has exited since its last packet.

    One that is only silent may be cut off, and still have the data in its memory.
    """
    exit_ms = context.volatile_exits_ms.get(node.id, 0)
    has_link = node.connection.inbound_link in context.view.links
    return node.is_volatile and exit_ms > node.contact.data_received_ms and not has_link


def is_shard_empty(context: FailoverContext) -> bool:
    """Whether this replica has restarted empty, and no other node of its shard can have data.

    Its primary may have got files since we last heard it. So its record must say that it had none.
    """
    primary = context.myself.shard_primary
    is_gone = has_lost_data(context, primary) and not primary.contact.data_received_ms
    if not (is_gone and context.dataset.is_empty()):
        return False
    record = records.of_primary(context)
    if record is None or not record.is_volatile or records.is_mixed(context.view):
        return False
    members = [node for node in context.view.others() if node.is_in_shard_of(context.myself)]
    holders = [node for node in members if not has_lost_data(context, node)]
    return all(node.contact.data_received_ms and not node.replication_offset for node in holders)
