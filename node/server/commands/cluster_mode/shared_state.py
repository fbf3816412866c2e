"""CLUSTER CONFIG-SET, and the internal command with which nodes exchange the shared state.

With `cluster-shared-state`, all nodes have the same users, functions and shared directives.
"""

from __future__ import annotations

from shoal.node.resp.replies import CommandError, Reply
from shoal.node.server.cluster.shared_state.peers import IS_OFF
from shoal.node.server.commands.cluster_mode.cluster import cluster_of
from shoal.node.server.commands.config import change_on_all_nodes
from shoal.node.server.server_session import ServerSession
from shoal.node.server.state.gates import LOADING
from shoal.node.server.state.link_proof import require_member


def cluster_config_set(session: ServerSession, *args: bytes) -> Reply:
    """CLUSTER CONFIG-SET: change directives on all nodes, including those that join later."""
    cluster_of(session)
    if (shared := session.shared_state) is None:
        raise CommandError(IS_OFF)
    _require_config_set(session, args)
    # The permission is checked again once a majority has answered, because it may have been revoked.
    return change_on_all_nodes(session, shared, args, lambda: _require_config_set(session, args))


def _require_config_set(session: ServerSession, args: tuple[bytes, ...]) -> None:
    """Raise CommandError unless the client may also run CONFIG SET with these arguments.

    An operator who has taken CONFIG away has usually left all of CLUSTER.
    """
    argv = [b"CONFIG", b"SET", *args]
    if (entry := session.server.table.look_up(argv)) is None:
        raise CommandError("ERR CLUSTER CONFIG-SET is off, because CONFIG is renamed or removed")
    if session.restricted:
        session.server.acl.check(session, entry.spec, argv)


def shared_sync(
    session: ServerSession, sender: bytes, receiver: bytes, digest: bytes, *entries: bytes
) -> Reply:
    """SHARED-SYNC: exchange the records of shared users, functions and directives with another member."""
    require_member(session.server.context, session)
    if (shared := session.shared_state) is None:
        raise CommandError(IS_OFF)
    if session.server.cluster is None:
        raise CommandError(LOADING)
    session.propagated = []  # a changed library is propagated as a command of its own
    try:
        reply = shared.peers.answer(sender, receiver, digest, entries)
    except ValueError as error:
        raise CommandError(f"ERR {error}") from None
    session.no_evict = True  # a shared limit must not keep out the change that lifts it
    return reply
