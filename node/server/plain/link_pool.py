"""Opens, shares and closes *links*: the proxy's connections to the nodes.

Clients share links if they have the same *identity*: database, protocol, NO-TOUCH flag and ACL user.
An *incarnation* is the time in which one process is a primary. A write of an earlier one may have been lost.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from shoal.cluster.state.view import Node
from shoal.node.server.acl.users import User
from shoal.node.server.plain.link import Identity, Incarnation, Link, LinkSession
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import OpenPlainLink

IDLE_MS = 60_000
"""A shared link that nobody has used for this long is closed, at most as long again later."""
_UNRESTRICTED = Identity(0, 2, False, (b"default", b"~*", b"&*", b"+@all"))


class LinkSet:
    """At most one link to each primary, all with one identity."""

    def __init__(self, identity: Identity, *, is_shared: bool = False) -> None:
        self.identity = identity
        self.is_shared = is_shared
        self.by_node: dict[Node, Link] = {}
        self.on_push: Callable[[Link, bytes], None] = lambda link, data: None
        self.on_close: Callable[[Link], None] = lambda link: None


class LinkPool:
    def __init__(self, context: ServerContext, default_user: User) -> None:
        self._context = context
        self._default_user = default_user
        self.links: dict[Link, LinkSet] = {}
        self._shared: dict[Identity, LinkSet] = {}
        self._incarnations: dict[Node, Incarnation] = {}
        self._next_sweep_ms = 0

    def shared(self, identity: Identity) -> LinkSet:
        if identity not in self._shared:
            self._shared[identity] = LinkSet(identity, is_shared=True)
        return self._shared[identity]

    def link_to(self, node: Node, links: LinkSet) -> Link:
        """Return the set's link to a node, and open it if there is none."""
        if (link := links.by_node.get(node)) is None:
            context = self._context
            session = LinkSession(context, self._default_user)
            link = links.by_node[node] = Link(context, session, node, links.identity, self._incarnation_of)
            link.on_push = links.on_push
            link.on_close = partial(self._forget, links)
            self.links[link] = links
            context.effects.append(OpenPlainLink(session, *link.address))
        return link

    def unblock(self, link: Link) -> None:
        """Ask a primary to end the blocking command on `link` with an error. The request may get lost.

        It needs a link with all permissions. It takes all such links that are open, so that it gets ahead of
        the next push on any of them.
        """
        all_rules = _UNRESTRICTED.user[1:]
        unrestricted = [links for links in self._shared.values() if links.identity.user[1:] == all_rules]
        connected = [links for links in unrestricted if link.node in links.by_node]
        for links in connected or [self.shared(_UNRESTRICTED)]:
            self.link_to(link.node, links).send_internal(b"PLAIN-UNBLOCK", *link.remote_id, b"ERROR")

    def _forget(self, links: LinkSet, link: Link) -> None:
        del self.links[link], links.by_node[link.node]
        links.on_close(link)

    def _incarnation_of(self, node: Node, dataset: bytes) -> Incarnation:
        """Return a node's current incarnation. A new `dataset` ends the previous one.

        `dataset` is the node's run id and its number of full syncs, so it changes when writes may be lost.
        """
        incarnation = self._incarnations.get(node)
        if incarnation is None or incarnation.dataset != dataset:
            if incarnation is not None:
                incarnation.is_over = True
            incarnation = self._incarnations[node] = Incarnation(node, dataset)
        return incarnation

    def follow_cluster(self) -> None:
        """Close the links to failed, removed or moved nodes, and end the incarnations of former primaries.

        A primary that has only stepped down keeps its links, because it still has to answer them.
        """
        cluster = self._context.cluster
        if cluster is None:
            return
        nodes = cluster.view.nodes
        for node in [n for n in self._incarnations if not n.is_primary or nodes.get(n.id) is not n]:
            self._incarnations.pop(node).is_over = True
        for link in list(self.links):
            if link.node.is_failing or nodes.get(link.node.id) is not link.node:
                link.close("it has failed" if link.node.is_failing else "it has left the cluster")
            elif not link.node.is_myself and link.node.ip != link.address[0]:
                link.close("it has moved")  # nothing may ever answer at the old address
            elif (
                isinstance(link.incarnation, Incarnation)
                and link.incarnation.is_over
                and link.node.is_primary
            ):
                link.incarnation = self._incarnation_of(link.node, link.incarnation.dataset)

    def sweep(self) -> None:
        """Close the shared links that have been idle since the last sweep."""
        now_ms = self._context.keyspace.steady_ms
        if now_ms < self._next_sweep_ms:
            return
        self._next_sweep_ms = now_ms + IDLE_MS
        for link, links in list(self.links.items()):
            if links.is_shared and not (link.was_used or link.requests):
                link.close("it is idle", in_order=True)
            link.was_used = False
        self._shared = {identity: links for identity, links in self._shared.items() if links.by_node}
