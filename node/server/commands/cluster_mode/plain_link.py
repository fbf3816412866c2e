"""The internal commands that a node sends for the clients of its plain port."""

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

_OF_THE_ENTRY = (b"+asking", b"+multi", b"+ping", b"+unwatch", b"+script|load")
"""The entry sends these by itself, and has checked the client's own. A script gains no data by them."""


def plain_entry(session: ServerSession, node_id: bytes) -> Reply:
    """It is no argument of PLAIN-LINK, because Shoal 0.3 would refuse the link."""
    session.entry_id = node_id.decode("latin-1")
    return OK


def plain_link(
    session: ServerSession, node_id: bytes, database: bytes, resp: bytes, access: bytes, *user: bytes
) -> Reply:
    """Replies with the run id, the number of full syncs, and the client id.

    The first two name the dataset. They change when a restart or a full sync may have lost writes.
    """
    server, number = session.server, parse_int32(database)
    require_member(server.context, session)
    if node_id != cluster_of(session).view.myself.id.encode():
        raise CommandError("TRYAGAIN Another node has taken over this address")
    if session.entry_id in server.silent_entries.ids:
        raise CommandError("TRYAGAIN It does not hear this node on the cluster bus")
    if session.restricted:  # or the rules could give it more permissions than it has
        raise CommandError("NOPERM A link of a plain port needs all commands, keys and channels")
    if resp not in (b"2", b"3") or access.upper() not in (b"TOUCH", b"NO-TOUCH"):
        raise CommandError("ERR syntax error")
    has_databases = server.config.cluster_whole_databases or server.gates.has_databases
    if not 0 <= number < (len(session.keyspace.databases) if has_databases else 1):
        raise CommandError(f"ERR It has no database {number}")
    session.become(_user_with(session, *user))
    session.db, session.resp = session.keyspace.databases[number], int(resp)
    session.is_link, session.no_touch = True, access.upper() == b"NO-TOUCH"
    session.no_evict = True  # its clients have their limits on the entry
    return f"{server.run_id} {server.context.datasets_received} {session.id}".encode()


def plain_unblock(session: ServerSession, run_id: bytes, link: bytes, how: bytes) -> Reply:
    return client_unblock(session, link, how) if run_id == session.server.run_id.encode() else 0


def plain_scan(session: ServerSession, cursor: bytes, *args: bytes) -> Reply:
    """In database 0, it stops at the first slot that is not served here. The entry asks that slot's owner."""
    server, ticket = session.server, parse_cursor(cursor)
    served, slot, end = server.gates.served, ticket % SLOT_COUNT, SLOT_COUNT
    if served is not None and not session.db.index:
        end = min(served.index(NOT_SERVED, slot), SLOT_COUNT)
    start = server.scan_tickets.redeem(ticket)
    text, keys = cast(tuple[bytes, list[bytes]], scan(session, b"%d" % start, *args))
    following = int(text)
    if end < SLOT_COUNT and not (following and following % SLOT_COUNT < end):
        following, keys = end, [key for key in keys if key_slot(key) < end]
    return [b"%d" % server.scan_tickets.issue(following), [*keys]]


def plain_received(session: ServerSession, still_open: bytes) -> Reply:
    """Every link has the permission of MULTI. It affects only this connection."""
    session.server.pop_log.link_has_received(session, all_but=require_count(still_open))
    return OK


def _user_with(session: ServerSession, name: bytes, *rules: bytes) -> User:
    """This node need not know the user. One with the same name is not affected."""
    context = session.server.acl.rules
    try:
        user = User(name, context).with_rules([b"on", *rules], context)
    except RuleError as error:
        raise CommandError(b"ERR Error in the rule '%b' of a link's user" % error.rule) from None
    return user.with_rules(_OF_THE_ENTRY, context) if user.is_limited else user
