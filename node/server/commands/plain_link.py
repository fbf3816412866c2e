"""PLAIN-LINK: the internal command with which a node opens a link for the clients of its plain port."""

from __future__ import annotations

from shoal.node.commands.options import parse_int32
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, one_of, token
from shoal.node.resp.replies import CommandError, Reply
from shoal.node.server.acl.selectors import RuleError
from shoal.node.server.acl.users import User
from shoal.node.server.commands.cluster import cluster_of
from shoal.node.server.server_session import ServerSession

_OF_THE_ENTRY = (b"+asking", b"+unwatch", b"+script|load")
"""The entry sends these by itself. It has checked the client's own commands, and no script can run them."""


@command(
    "PLAIN-LINK",
    arity=-6,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.NO_MULTI | Flag.STALE | Flag.SKIP_SLOWLOG | Flag.ALLOW_BUSY,
    group="cluster",
    since="7.0.0",
    complexity="O(N) for N rules.",
    summary="Makes this connection run the commands of another node's plain clients.",
    arguments=(
        Arg("node-id"),
        Arg("database", "integer"),
        Arg("protover", "integer"),
        one_of("access", token("TOUCH"), token("NO-TOUCH")),
        Arg("username"),
        Arg("rule", optional=True, multiple=True),
    ),
    internal=True,
    permission_of="psync",
)
def plain_link(
    session: ServerSession, node_id: bytes, database: bytes, resp: bytes, access: bytes, *user: bytes
) -> Reply:
    """Replies with the run id, which shows the entry whether this node has restarted since a write."""
    server, number = session.server, parse_int32(database)
    if node_id != cluster_of(session).view.myself.id.encode():
        raise CommandError("TRYAGAIN Another node has taken over this address")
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
    server.propagation.flush()
    session.write_offset = server.replication.history.offset  # WAIT must cover writes on another link
    return server.run_id.encode()


def _user_with(session: ServerSession, name: bytes, *rules: bytes) -> User:
    """This node need not know the user. One with the same name is not affected."""
    context = session.server.acl.rules
    try:
        user = User(name, context).with_rules([b"on", *rules], context)
    except RuleError as error:
        raise CommandError(b"ERR Error in the rule '%b' of a link's user" % error.rule) from None
    return user.with_rules(_OF_THE_ENTRY, context) if user.is_limited else user
