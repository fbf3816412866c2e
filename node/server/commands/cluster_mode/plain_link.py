"""The internal commands that a node sends for the clients of its plain port.

These handlers run on the primary, at its end of a proxy's link (`plain/`).
"""

from __future__ import annotations

from typing import cast

from shoal.cluster.slots import SLOT_COUNT, key_slot
from shoal.node.commands.counts import require_count
from shoal.node.commands.generic.scan import scan
from shoal.node.commands.options import parse_cursor, parse_int32
from shoal.node.resp.replies import OK, CommandError, Reply
from shoal.node.server.acl.selectors import RuleError
from shoal.node.server.acl.users import User
from shoal.node.server.commands.client import client_unblock
from shoal.node.server.commands.cluster_mode.cluster import cluster_of
from shoal.node.server.server_session import ServerSession
from shoal.node.server.state.command_entry import NOT_SERVED
from shoal.node.server.state.link_proof import require_member

_PROXY_PERMISSIONS = (b"+asking", b"+multi", b"+ping", b"+unwatch", b"+script|load")
"""The proxy sends these by itself, and has checked the client's own. A script gains no data by them."""


def plain_entry(session: ServerSession, node_id: bytes) -> Reply:
    """Record the id of a link's proxy."""
    session.proxy_id = node_id.decode("latin-1")
    return OK


def plain_link(
    session: ServerSession, node_id: bytes, database: bytes, resp: bytes, access: bytes, *user: bytes
) -> Reply:
    """Make the connection a link, with the database, protocol and user of the proxy's clients.

    Replies with the run id, the number of full syncs, and the client id.

    The first two name the dataset. They change when a restart or a full sync may have lost writes.
    """
    server = session.server
    number = parse_int32(database)
    require_member(server.context, session)
    if node_id != cluster_of(session).view.myself.id.encode():
        raise CommandError("TRYAGAIN Another node has taken over this address")
    # A proxy that hangs keeps its links open, and a pop that waits there would lose an element.
    if session.proxy_id in server.failed_proxies.ids:
        raise CommandError("TRYAGAIN It does not hear this node on the cluster bus")
    if session.restricted:  # or the rules could give it more permissions than it has
        raise CommandError("NOPERM A link of a plain port needs all commands, keys and channels")
    if resp not in (b"2", b"3") or access.upper() not in (b"TOUCH", b"NO-TOUCH"):
        raise CommandError("ERR syntax error")
    has_databases = server.config.cluster_whole_databases or server.gates.has_databases
    if not 0 <= number < (len(session.keyspace.databases) if has_databases else 1):
        raise CommandError(f"ERR It has no database {number}")
    session.become(_user_with(session, *user))
    session.db = session.keyspace.databases[number]
    session.resp = int(resp)
    session.is_link = True
    session.no_touch = access.upper() == b"NO-TOUCH"
    session.no_evict = True  # its clients have their limits on the proxy
    return f"{server.run_id} {server.context.datasets_received} {session.id}".encode()


def plain_unblock(session: ServerSession, run_id: bytes, link: bytes, how: bytes) -> Reply:
    """Run CLIENT UNBLOCK on a link, unless this node has restarted since the link got its id."""
    return client_unblock(session, link, how) if run_id == session.server.run_id.encode() else 0


def plain_scan(session: ServerSession, cursor: bytes, *args: bytes) -> Reply:
    """Run SCAN. In database 0, stop at the first slot of another node, where the proxy continues.

    Clients get tickets in place of cursors. A ticket shows its slot, as the remainder of a division by the
    number of slots, so that any node can route it.
    """
    server = session.server
    ticket = parse_cursor(cursor)
    served = server.gates.served
    slot = ticket % SLOT_COUNT
    end = SLOT_COUNT
    if served is not None and not session.db.index:
        # `served` has a byte for each slot, which says whether this node serves it without further checks.
        end = min(served.index(NOT_SERVED, slot), SLOT_COUNT)
    start = server.scan_tickets.redeem(ticket)
    text, keys = cast(tuple[bytes, list[bytes]], scan(session, b"%d" % start, *args))
    next_cursor = int(text)
    if end < SLOT_COUNT and not (next_cursor and next_cursor % SLOT_COUNT < end):
        next_cursor = end
        keys = [key for key in keys if key_slot(key) < end]
    return [b"%d" % server.scan_tickets.issue(next_cursor), [*keys]]


def plain_received(session: ServerSession, still_open: bytes) -> Reply:
    """Acknowledge this link's pops, except for the latest `still_open`. Every link may send it.

    With `at-least-once-pops`, a popped element returns to its list unless its client has received it.
    """
    session.server.pop_log.link_has_received(session, all_but=require_count(still_open))
    return OK


def _user_with(session: ServerSession, name: bytes, *rules: bytes) -> User:
    """Create a link's user from the rules that the proxy has sent.

    This node need not know the user. One with the same name is not affected.
    """
    context = session.server.acl.rules
    try:
        user = User(name, context).with_rules([b"on", *rules], context)
    except RuleError as error:
        raise CommandError(b"ERR Error in the rule '%b' of a link's user" % error.rule) from None
    return user.with_rules(_PROXY_PERMISSIONS, context) if user.is_limited else user
