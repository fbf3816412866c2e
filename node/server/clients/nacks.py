"""The primary's end of a proxy's upstream connection (a *link*): NACKs a command that it cannot run now.

How it arises: a proxy forwards its plain clients' commands, and wants to retry one that has reached the wrong
node, or come at the wrong time.
Why it matters: an error's text does not show that nothing has run, because a script can write and then return
"MOVED". And the commands behind it must not overtake it, although this node may be able to run those.
The rule is go-back-N: a command with a retryable error gets a line that starts with `NACK`, which no reply
does. The link's commands are then skipped, without replies, until the proxy has seen that and sends `FENCE`.

A command that would have to wait, as in CLIENT PAUSE, gets a NACK with `HELD`. Only the proxy sees its client
hang up, and here it would hold up the link's other clients.
"""

from __future__ import annotations

from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError, Encodable, Reply
from shoal.node.server.state.command_entry import SUBSCRIPTIONS
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

NACK = b"?"
"""The first byte of a NACK. Then come the id of the node to try or `NOWHERE`, a space and the error."""
NOWHERE = b"-"
FENCE = b"PLAIN-FENCE"

NO_PRIMARY = "TRYAGAIN The shard has no primary yet"
HELD = b"TRYAGAIN The command has to wait"
"""No client sees this: the proxy asks again for as long as it gets it."""
MAX_BURST_BYTES = 8 * 1024 * 1024
CREDIT_PER_NACK = 64 * 1024
"""Each NACKed command lengthens the next burst by this much, so that a long backlog is NACKed only once."""
_RETRYABLE = (b"MOVED ", b"ASK ", b"TRYAGAIN ", b"CLUSTERDOWN ", b"LOADING ", b"READONLY ", b"MASTERDOWN ")


def refuse(context: ServerContext, session: Session, error: CommandError) -> Reply:
    """Return the reply to a command that has certainly not run: the error, or on a link maybe a NACK.

    After a NACK, `session.divert` takes the link's commands in place of the dispatcher, and skips them.
    No handler may call this: the compiled dispatcher would go on with the rest of its batch.
    """
    if not session.is_link:
        return error
    lacks_replicas = context.gates.is_durable and error.text.startswith(b"NOREPLICAS ")
    if not (lacks_replicas or error.text.startswith(_RETRYABLE)):
        return error
    if session.transaction is not None:
        session.end_transaction()
    session.divert = _skip_until_fence
    return Encodable.of_parts([b"%b%b %b\r\n" % (NACK, _node_to_try(context, error.text), error.text)])


def may_hold(context: ServerContext, session: Session, name: str) -> bool:
    """Whether a command that has just been blocked may wait here, instead of getting a NACK.

    It does unless it comes from a proxy, which holds the command itself after `HELD`.
    """
    if not (session.is_link and session.proxy_id) or session.blocked is None:
        return True
    if context.gates.holds_migrate:  # it would lose its turn between two MIGRATEs
        return True
    # A link that watches, tracks, subscribes or blocks has one client, and ends with it.
    has_state = session.watched or session.watched_changed or session.tracker or session.subscriptions
    return bool(has_state or name in SUBSCRIPTIONS or session.blocked.on_timeout)


def nack_backlog(session: Session) -> None:
    """NACK all commands that wait on a link. After a busy script, their clients may have given up."""
    if session.is_link and session.proxy_id and session.has_input and session.tracker is None:
        session.divert = _skip_all


def limit_burst(session: Session, commands: int, reply_bytes: int) -> None:
    """Flow control: NACK the rest of a link's backlog once its replies exceed `MAX_BURST_BYTES`.

    Call this after a link's share of a turn. A proxy cannot know the size of replies before, and must read on
    for its other clients. Now it can hold back the requests of a client that does not read. A negative
    `burst_bytes` is the credit of NACKed commands.
    """
    if session.divert or not reply_bytes:
        return
    if session.burst_bytes < 0:
        session.burst_bytes = min(session.burst_bytes + max(reply_bytes, commands * CREDIT_PER_NACK), 0)
    else:
        session.burst_bytes = session.burst_bytes + reply_bytes if session.has_input else 0
    is_mid_request = session.transaction or session.asking or session.blocked
    if session.burst_bytes > MAX_BURST_BYTES and not (is_mid_request or session.subscriptions):
        session.burst_bytes = 0
        nack_backlog(session)


def end_links(context: ServerContext) -> None:
    """Close all links after a full sync, which may have dropped their writes and skipped their key events.

    A proxy need not have noticed that this node was a replica. It learns it from the next handshake.
    """
    context.datasets_received += 1  # the handshake's reply has this number
    for session in [session for session in context.sessions.values() if session.is_link]:
        context.drop(session)


def _node_to_try(context: ServerContext, text: bytes) -> bytes:
    """Return the id of the node for a retry, or `NOWHERE`.

    The address in a redirect is for clients. The proxy may know the node under another.
    """
    if context.cluster is not None and text == HELD:
        return context.cluster.view.myself.id.encode()
    kind, slot, *_ = text.split()
    if context.cluster is None or kind not in (b"MOVED", b"ASK"):
        return NOWHERE
    view = context.cluster.view
    node = view.slot_owner[int(slot)] if kind == b"MOVED" else view.migrating.get(int(slot))
    return NOWHERE if node is None else node.id.encode()


def _skip_all(session: Session, argv: Arguments) -> None:
    """NACK the first command of a link's backlog with `HELD`, and skip those after it."""
    session.send_bytes(b"%b%b %b\r\n" % (NACK, NOWHERE, HELD))
    session.divert = _skip_backlog


def _skip_backlog(session: Session, argv: Arguments) -> None:
    """Skip a command of a NACKed backlog, and credit it to the link's next burst."""
    session.burst_bytes -= CREDIT_PER_NACK
    _skip_until_fence(session, argv)


def _skip_until_fence(session: Session, argv: Arguments) -> None:
    """Skip a command without a reply. After `FENCE`, the link's commands run again."""
    if argv[0] == FENCE:
        session.divert = None
