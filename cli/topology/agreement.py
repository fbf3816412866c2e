"""Check whether nodes agree on slots and roles, and help them agree sooner."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence

import trio

from shoal.cli.errors import ReplyError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Command, Links
from shoal.cli.tasks import for_each
from shoal.cli.topology.peers import PeerAddress, read_peer_addresses
from shoal.cli.topology.views import NodeEntry, SlotRange, own_entry

_REPEAT_MEET_SECONDS = 0.3
Views = Mapping[Address, Sequence[NodeEntry]]


class GossipNudger:
    """Speeds up gossip with redundant CLUSTER MEET commands.

    Slots and roles spread with pings, and a node pings each peer only about once per half node timeout. Even
    a small cluster can take many seconds to agree. CLUSTER MEET makes a node send its header at once, and a
    peer that already knows the node applies it like any other. So we have each node meet the peers whose view
    of it is stale.
    """

    def __init__(self) -> None:
        self._last: dict[tuple[Address, Address], float] = {}
        self._peers: dict[Address, PeerAddress] = {}
        self._stale: set[tuple[Address, Address]] = set()
        """The pairs in the last call of `introduce_if_stuck`."""

    async def nudge(self, links: Links, views: Views) -> None:
        """Send one round of MEETs. Call this repeatedly until the nodes agree."""
        await self.introduce(links, find_stale_views(views))

    async def introduce_if_stuck(
        self, links: Links, views: Views, pairs: Sequence[tuple[Address, Address]]
    ) -> None:
        """Introduce the pairs that were stale in the last poll too, unless the viewer awaits a PONG.

        Each MEET costs a connection. Sent for news that is under way, they would slow a large cluster down.
        """
        ids = {address: own_entry(view).id for address, view in views.items()}
        pinged = {
            (entry.id, viewer) for viewer, view in views.items() for entry in view if entry.ping_sent_ms
        }
        stale = {(subject, viewer) for subject, viewer in pairs if (ids[subject], viewer) not in pinged}
        stuck = stale & self._stale
        self._stale = stale
        await self.introduce(links, [pair for pair in pairs if pair in stuck])

    async def introduce(self, links: Links, pairs: Sequence[tuple[Address, Address]]) -> None:
        """Make the subject of each pair send its header to the viewer."""
        self._peers |= await read_peer_addresses(
            links[viewer] for _, viewer in pairs if viewer not in self._peers
        )
        now = trio.current_time()
        meets: dict[Address, list[Command]] = defaultdict(list)
        for subject, viewer in pairs:
            if subject != viewer and now - self._last.get((subject, viewer), 0.0) > _REPEAT_MEET_SECONDS:
                self._last[subject, viewer] = now
                meets[subject].append(self._peers[viewer].meet_command)
        for replies in await for_each(list(meets), lambda subject: links[subject].call_many(meets[subject])):
            for reply in replies:
                if isinstance(reply, ReplyError):
                    raise reply


def views_agree(views: Sequence[Sequence[NodeEntry]], count: int) -> bool:
    """Whether all views have `count` nodes with the same slots and roles.

    Pending handshakes are ignored. A duplicate handshake with a known node can last a whole node timeout.
    """
    shapes = {tuple(sorted(_shape(entry) for entry in view if entry.is_addressable)) for view in views}
    return len(shapes) == 1 and all(len(shape) == count for shape in shapes)


def find_stale_views(views: Views) -> list[tuple[Address, Address]]:
    """Return the (subject, viewer) pairs in which the viewer has the subject's slots or role wrong."""
    own_entries = {address: own_entry(view) for address, view in views.items()}
    subjects = {entry.id: address for address, entry in own_entries.items()}
    return [
        (subject, viewer)
        for viewer, view in views.items()
        for entry in view
        if (subject := subjects.get(entry.id)) is not None and _shape(entry) != _shape(own_entries[subject])
    ]


def _shape(entry: NodeEntry) -> tuple[str, str, tuple[SlotRange, ...]]:
    return entry.id, entry.primary_id or "", entry.ranges
