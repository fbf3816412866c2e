"""List every key that exists throughout, even while its cluster reshards or fails over.

How it arises: SCAN covers one process. Its cursor means nothing to a successor, and a slot can move to a node
that has been scanned, or be away just while the cursor passes it.
The rule: a scan of a node completes only the slots that were wholly there at each of its steps. To know them,
each SCAN goes between two CLUSTER NODES in one pipeline. What happens between steps does not matter, because
a key's position depends only on its hash. All other slots are scanned again, on their new owners.
An open slot is complete after a scan of its owner and then of its importer, because keys move only that way.
Why it ends: complete slots stay complete, wherever they go. Without progress, the router's timeout applies.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from itertools import count
from typing import cast

from shoal.cli.errors import CliError, ConnectionLostError, ReplyError, UnavailableError
from shoal.cli.network.client import Client, Command
from shoal.cli.network.replies import Reply
from shoal.cli.topology.discovery import expect_text
from shoal.cli.topology.views import NodeEntry, Topology, own_entry, parse_cluster_nodes, slots_in
from shoal.cli.transfer.retries import Backoff, is_temporary, raise_outage
from shoal.cli.transfer.router import Router
from shoal.cli.transfer.selection import ALL_KEYS, Selection
from shoal.cluster.slot_sets import ALL_SLOTS, bits_of, ranges_of
from shoal.cluster.slots import key_slot

_SCAN_COUNT = 4000
_MOST_RESCANS = 20
_NODES = ("CLUSTER", "NODES")

KeyLists = AsyncGenerator[list[bytes], None]


class NodeScan:
    """One full SCAN on one connection. It may return a key in two steps."""

    def __init__(self, link: Client, selection: Selection = ALL_KEYS) -> None:
        self.link = link
        """After a failed step, a new connection to the same process can continue the scan."""
        self._selection = selection
        self._cursor: bytes | None = None

    @property
    def is_complete(self) -> bool:
        return self._cursor == b"0"

    def __aiter__(self) -> NodeScan:
        return self

    async def __anext__(self) -> list[bytes]:
        if self.is_complete:
            raise StopAsyncIteration
        options = ("COUNT", _SCAN_COUNT, *self._selection.scan_options)
        match await self._step(("SCAN", self._cursor or b"0", *options)):
            case [bytes() as cursor, list() as keys]:
                self._cursor = cursor
                if set(map(type, keys)) != {bytes}:
                    keys = [key for key in keys if isinstance(key, bytes)]
                return self._selection.narrow(list(dict.fromkeys(cast("list[bytes]", keys))))
            case ReplyError() as error:
                raise ReplyError(f"{error} (scanning {self.link.address})")
            case reply:
                raise CliError(f"{self.link.address} answers SCAN with something else: {reply!r:.100}")

    async def _step(self, command: Command) -> Reply:
        (reply,) = await self.link.call_many([command])
        return reply


@dataclass(slots=True)
class _Coverage:
    """The slots for which a node has had the same role at every step of a scan."""

    whole: int
    migrating: set[tuple[int, str]]
    """Each slot with the ID of its importer."""
    importing: int

    @classmethod
    def of(cls, node: NodeEntry, slots: int) -> _Coverage:
        migrating = {(slot, peer) for slot, peer in node.migrating if slots >> slot & 1}
        whole = slots & node.slot_bits & ~_open_slots(migrating)
        return cls(whole, migrating, slots & _open_slots(node.importing))

    @property
    def slots(self) -> int:
        return self.whole | _open_slots(self.migrating) | self.importing

    def narrow(self, node: NodeEntry) -> None:
        self.whole &= node.slot_bits & ~_open_slots(node.migrating)
        self.migrating.intersection_update(node.migrating)
        self.importing &= _open_slots(node.importing)


class _ObservedScan(NodeScan):
    """A scan that reports the node's slots just before and after each step."""

    def __init__(self, link: Client, selection: Selection, observe: Callable[[NodeEntry], None]) -> None:
        super().__init__(link, selection)
        self._observe = observe

    async def _step(self, command: Command) -> Reply:
        before, reply, after = await self.link.call_many([_NODES, command, _NODES])
        for each in (before, reply, after):
            if isinstance(each, ReplyError):
                return each
        for nodes in (before, after):
            self._observe(own_entry(parse_cluster_nodes(expect_text(nodes))))
        return reply


def scan(router: Router, selection: Selection = ALL_KEYS) -> aclosing[KeyLists]:
    """List the keys of the selected database. A key may come more than once."""
    return aclosing(_scan_shards(router, selection) if router.is_sharded else _scan_whole(router, selection))


async def count_matching(router: Router, database: int, selection: Selection) -> int:
    """Select a database and count its matching keys. Those that a scan repeats count again."""
    await router.select(database)
    async with scan(router, selection) as key_lists:
        return sum([len(keys) async for keys in key_lists])


async def _scan_whole(router: Router, selection: Selection) -> KeyLists:
    """Scan a database that is on one node. Go on after an outage, or start again in another process."""

    def connection() -> Client:
        return router.cluster.key_connection(router.owner_of(b""))

    def placement() -> list[object]:
        # The epoch shows a database that has moved away and back behind a plain port.
        view = router.cluster.view
        owners = [(each, view.find(node).entry.config_epoch) for node, each in router.incarnations.items()]
        is_identified = router.incarnations.keys().isdisjoint(router.incarnations.values())
        return [owners, is_identified or connection()]

    backoff = router.backoff()
    for _ in range(_MOST_RESCANS):
        before = placement()
        steps = NodeScan(connection(), selection)
        while placement() == before:
            if steps.is_complete:
                return
            steps.link = connection()
            try:
                await _require_serving(steps.link, ALL_SLOTS)
                async for keys in steps:
                    backoff.reset()
                    yield keys
            except (ConnectionLostError, ReplyError) as error:
                await backoff.wait(error)
            await router.reload()
    raise CliError(f"gave up on {router.name}, whose scan had to start again {_MOST_RESCANS} times")


async def _scan_shards(router: Router, selection: Selection) -> KeyLists:
    """Scan the primaries in turn, until every slot is complete."""
    pending = ALL_SLOTS
    backoff = router.backoff()
    while pending:
        pending_before = pending
        for owner in list(router.incarnations):
            shard = _ShardScan(router, owner, selection)
            try:
                async with aclosing(shard.run(pending)) as key_lists:
                    async for keys in key_lists:
                        yield keys
            except (UnavailableError, ReplyError) as error:
                if isinstance(error, ReplyError) and not is_temporary(error):
                    raise
                await router.reload()
            pending &= ~shard.complete
        if pending == pending_before:
            await _wait_for_slots(pending, backoff)
            await router.reload()
        else:
            backoff.reset()


async def _wait_for_slots(pending: int, backoff: Backoff) -> None:
    slot = next(slots_in(ranges_of(pending)))
    await backoff.wait(UnavailableError(f"slot {slot} is down or half moved; see shoal check and shoal fix"))


class _ShardScan:
    """One scan of a primary, and of the importers of those slots that stay open meanwhile."""

    def __init__(self, router: Router, owner: str, selection: Selection) -> None:
        self._router = router
        self._owner = owner
        self._selection = selection
        self._incarnations = router.incarnations
        self.complete = 0
        """The slots whose keys have all been listed."""

    async def run(self, pending: int) -> KeyLists:
        """List the owner's keys in the pending slots. Raises UnavailableError if a node is lost."""
        entry = self._entry(self._owner)
        owned = _Coverage.of(entry, pending & entry.slot_bits & ~_unsettled_slots(self._router.cluster.view))
        if not owned.slots:
            return
        async with aclosing(self._scan(self._owner, owned)) as key_lists:
            async for keys in key_lists:
                yield keys
        self.complete = owned.whole
        for importer in sorted({peer for _, peer in owned.migrating}):
            slots = bits_of(slot for slot, peer in owned.migrating if peer == importer)
            imported = _Coverage.of(self._entry(importer), slots)
            async with aclosing(self._scan(importer, imported)) as key_lists:
                async for keys in key_lists:
                    yield keys
            owned.narrow(self._entry(self._owner))  # a cancelled move brings keys back
            self.complete |= imported.importing & _open_slots(owned.migrating)

    async def _scan(self, node_id: str, coverage: _Coverage) -> KeyLists:
        """List a node's keys in the covered slots, and narrow those as they change."""
        if not coverage.slots:
            return
        link = self._router.cluster.connection(node_id)
        await _require_serving(link, coverage.slots)
        wanted = set(slots_in(ranges_of(coverage.slots)))
        wants_all = coverage.slots == self._entry(node_id).slot_bits
        async for keys in _ObservedScan(link, self._selection, coverage.narrow):
            if not coverage.slots:
                break
            yield keys if wants_all else [key for key in keys if key_slot(key) in wanted]
        await self._router.reload()
        coverage.narrow(self._entry(node_id))
        coverage.whole &= ~_unsettled_slots(self._router.cluster.view)

    def _entry(self, node_id: str) -> NodeEntry:
        """Return a primary's slots. Raises UnavailableError unless it has served since this scan began."""
        incarnation = self._router.incarnations.get(node_id)
        if incarnation is None or incarnation != self._incarnations.get(node_id):
            raise UnavailableError(f"node {node_id} has restarted or failed over")
        node = self._router.cluster.view.find(node_id)
        if node.cluster_info.get("cluster_state") == "fail":
            raise UnavailableError(f"{node.address} says that the cluster is down")
        return node.entry


async def _require_serving(link: Client, slots: int) -> None:
    """Raise ReplyError if the node refuses to serve keys in these slots.

    SCAN is never refused, not even by a primary that has restarted empty and waits for its replica.
    """
    names = (b"shoal-import:%d" % number for number in count())
    key = next(name for name in names if slots >> key_slot(name) & 1)
    (reply,) = await link.call_many([("PTTL", key)])
    raise_outage(reply)


def _unsettled_slots(view: Topology) -> int:
    """Return the slots that have two owners, or are open at only one end, as after a failover in a move.

    Some of their keys may be on a node to which no redirect leads.
    """
    migrating = {pair for node in view.primaries for pair in node.entry.migrating}
    importing = {(slot, node.id) for node in view.primaries for slot, _ in node.entry.importing}
    return view.contested_bits | _open_slots(migrating ^ importing)


def _open_slots(pairs: Iterable[tuple[int, str]]) -> int:
    return bits_of(slot for slot, _ in pairs)


def by_owner(
    keys: Iterable[bytes], owners: Mapping[int, Sequence[str]], slots: int = ALL_SLOTS
) -> dict[str, list[bytes]]:
    """Group the keys of a slot set by the primary that owns their slot."""
    groups: dict[str, list[bytes]] = {}
    for key in keys:
        if slots >> (slot := key_slot(key)) & 1:
            groups.setdefault(owners[slot][0], []).append(key)
    return groups
