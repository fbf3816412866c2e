"""The owner's end of a link from a plain port: gives back the commands that it cannot run now.

How it arises: another node forwards its plain clients' commands, and wants to send one again if it has
reached the wrong node, or come at the wrong time.
Why it matters: an error's text does not show that nothing has run, because a script can write and then return
"MOVED". And the commands behind it must not overtake it, although this node may be able to run those.
The rule: a command that a gate has refused for now gets a line that starts with `HANDED_BACK`, which no reply
does. The link's commands are then skipped, without replies, until the entry has seen that and sends `FENCE`.

A command that a gate would hold is handed back too, with `HELD`. Only the entry sees its client hang up, and
here it would hold up the link's other clients.
"""

from __future__ import annotations

from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError, Encodable, Reply
from shoal.node.server.state.command_entry import SUBSCRIPTIONS
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

HANDED_BACK = b"?"
"""Then come the id of the node to try or `NOWHERE`, a space and the error."""
NOWHERE = b"-"
FENCE = b"PLAIN-FENCE"

NO_PRIMARY = "TRYAGAIN The shard has no primary yet"
HELD = b"TRYAGAIN The command has to wait"
"""No client sees this: the entry asks again for as long as it gets it."""
MAX_BURST_BYTES = 8 * 1024 * 1024
_FOR_NOW = (b"MOVED ", b"ASK ", b"TRYAGAIN ", b"CLUSTERDOWN ", b"LOADING ", b"READONLY ", b"MASTERDOWN ")


def refuse(context: ServerContext, session: Session, error: CommandError) -> Reply:
    """The reply to a command that has certainly not run. Only a link may get anything but the error.

    No handler may call this: the compiled dispatcher would go on with the rest of its batch.
    """
    if not session.is_link:
        return error
    lacks_replicas = context.gates.is_durable and error.text.startswith(b"NOREPLICAS ")
    if not (lacks_replicas or error.text.startswith(_FOR_NOW)):
        return error
    if session.transaction is not None:
        session.end_transaction()
    session.divert = _skip_until_fence
    return Encodable.of_parts([b"%b%b %b\r\n" % (HANDED_BACK, _node_to_try(context, error.text), error.text)])


def may_hold(context: ServerContext, session: Session, name: str) -> bool:
    """Whether a command that a gate has just blocked stays here. An entry of 0.3 would give up on `HELD`."""
    if not (session.is_link and session.entry_id) or session.blocked is None:
        return True
    if context.gates.holds_migrate:  # it would lose its turn between two MIGRATEs
        return True
    # Such a link has one client, and ends with it.
    has_state = session.watched or session.watched_changed or session.tracker or session.subscriptions
    return bool(has_state or name in SUBSCRIPTIONS or session.blocked.on_timeout)


def return_backlog(session: Session) -> None:
    """Call this after a busy script. The clients of the commands behind it may have given up by now."""
    if session.is_link and session.entry_id and session.has_input and session.tracker is None:
        session.divert = _skip_all


def limit_burst(session: Session, reply_bytes: int) -> None:
    """Call this after a link's share of a turn. Once its backlog has had large replies, the rest goes back.

    An entry cannot know their size before, and must read on for its other clients. Now it can hold back the
    requests of a client that does not read.
    """
    session.burst_bytes = session.burst_bytes + reply_bytes if session.has_input else 0
    is_amid = session.transaction or session.asking or session.blocked or session.divert
    if session.burst_bytes > MAX_BURST_BYTES and not (is_amid or session.subscriptions):
        session.burst_bytes = 0
        return_backlog(session)


def end_links(context: ServerContext) -> None:
    """Call this after a full sync, which may have dropped their writes and skipped their key events.

    An entry need not have noticed that this node was a replica. It learns it from the next greeting.
    """
    context.datasets_received += 1
    for session in [session for session in context.sessions.values() if session.is_link]:
        context.drop(session)


def _node_to_try(context: ServerContext, text: bytes) -> bytes:
    """The address in a redirect is for clients. The entry may know the node under another."""
    if context.cluster is not None and text == HELD:
        return context.cluster.view.myself.id.encode()
    kind, slot, *_ = text.split()
    if context.cluster is None or kind not in (b"MOVED", b"ASK"):
        return NOWHERE
    view = context.cluster.view
    node = view.slot_owner[int(slot)] if kind == b"MOVED" else view.migrating.get(int(slot))
    return NOWHERE if node is None else node.id.encode()


def _skip_all(session: Session, argv: Arguments) -> None:
    session.send_bytes(b"%b%b %b\r\n" % (HANDED_BACK, NOWHERE, HELD))
    session.divert = _skip_until_fence


def _skip_until_fence(session: Session, argv: Arguments) -> None:
    if argv[0] == FENCE:
        session.divert = None
