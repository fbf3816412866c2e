"""OWN-DATA: carries a change to one database's own `ModuleData` in the stream, the AOF and a migration.

How it arises: a whole database has its own search indexes, while the databases of one server share theirs.
Why it matters: SELECT cannot say which are meant. Redis and old AOFs have changes of the shared ones
in any database, and would take ours for such.
The rule: a replayed command changes a database's own data if, and only if, it comes inside OWN-DATA.
A server that lacks this command then stops or complains, and never changes the wrong index.

`ModuleData` is what a module keeps outside keys, such as index definitions.
"""

from __future__ import annotations

from shoal.node.dataset.types.module_values import DELETE_OWN_DATA
from shoal.node.resp.replies import OK, CommandError, Reply
from shoal.node.server.server_session import ServerSession


def own_data(session: ServerSession, *words: bytes) -> Reply:
    """Run the replayed command in `words` on the selected database's own module data, or delete that data."""
    if not session.is_replaying or not session.db.index:
        raise CommandError("ERR OWN-DATA is only for the replication of a database above 0")
    if words == DELETE_OWN_DATA[1:]:
        session.db.drop_own_data()
        return OK
    entry, argv = session.server.table.find_replayed(list(words))
    session.replays_own_data = True  # the handler then gets this database's data, and not the shared data
    try:
        reply: Reply = entry.handler(session, *argv[entry.skip :])
    finally:
        session.replays_own_data = False
    return reply
