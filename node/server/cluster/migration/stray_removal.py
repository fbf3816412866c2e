"""Has a primary's stray keys removed, and tells the cluster's state machine when they are gone for good.

`cluster/slot_owners/stray_keys.py` finds them. The work is a generator, like that of a migration.
"""

from __future__ import annotations

import re

from shoal.cluster.events import ImportsChecked, StrayKeysRemoved
from shoal.cluster.slot_owners.stray_keys import removal_of
from shoal.cluster.slot_sets import bits_of, slots_of
from shoal.cluster.slots import SLOT_COUNT
from shoal.cluster.state.node import Node
from shoal.cluster.state.shards import own_shard
from shoal.node.persistence.unserved_slots import Keeping
from shoal.node.server.cluster.cluster_mode import ClusterMode
from shoal.node.server.cluster.migration import peer_calls
from shoal.node.server.cluster.migration.job import AT_ONCE, MigrationError, Steps
from shoal.node.server.cluster.migration.journal import Journal
from shoal.node.server.cluster.migration.key_remover import KeyRemover
from shoal.node.server.cluster.migration.snapshots import Snapshots
from shoal.node.server.cluster.peer_links import PeerLinks, reply_timeout_ms
from shoal.node.server.state.context import ServerContext
from shoal.support.error_codes import ErrorCode

SETTLE_MS = 1000
"""How long no further slot must be lost. One file then takes all, or a successor has made itself known."""
_match_migrating = re.compile(rb"\[(\d{1,5})->-(\w+)\]").fullmatch


class StrayRemoval:
    """Runs one removal at a time."""

    def __init__(
        self,
        context: ServerContext,
        cluster: ClusterMode,
        journal: Journal,
        snapshots: Snapshots,
        links: PeerLinks,
        remover: KeyRemover,
    ) -> None:
        self._context = context
        self._cluster = cluster
        self._view = cluster.view
        self._journal = journal
        self._snapshots = snapshots
        self._links = links
        self._remover = remover
        self._steps: Steps | None = None

    @property
    def has_work(self) -> bool:
        has_doubts = self._cluster.marks.unchecked_imports and self._view.myself.is_primary
        return bool(self._steps or self._view.stray_bits or has_doubts)

    def advance(self) -> int | None:
        """On a primary: run one step. Returns the delay before the next call, or None when idle."""
        if not self.has_work:
            return None
        if self._steps is None:
            self._steps = self._remove()
        delay_ms = next(self._steps, None)
        if delay_ms is None:
            self._steps = None
            return AT_ONCE if self.has_work else None
        return delay_ms

    def stop(self) -> None:
        """Leave the rest to this node's successor."""
        if self._steps is not None:
            self._steps.close()
            self._steps = None

    def _remove(self) -> Steps:
        """Remove the stray keys. Their slots stay out of use until no restart or failover can undo that."""
        yield from self._settle()
        view = self._view
        slots = view.stray_bits & ~view.unchecked_bits
        if not slots:
            return
        yield from self._remover.remove(lambda: removal_of(view).within(slots), Keeping.STRAY)
        if view.myself.slot_count:  # or no replica can succeed us, and nobody may mark a lost one as failed
            yield from self._journal.confirm_data()
        yield from self._snapshots.wait()
        slots &= ~self._context.keyspace.slots_with_keys(slots)  # or they were back in use meanwhile
        self._cluster.step(StrayKeysRemoved(slots))
        self._cluster.update_gates()

    def _settle(self) -> Steps:
        """Wait until no more slots are lost and the cluster is up, but for one reply timeout at most."""
        view = self._view
        keyspace = self._context.keyspace
        latest_ms = keyspace.steady_ms + reply_timeout_ms(self._context)
        is_settled = False
        while not is_settled and keyspace.steady_ms < latest_ms:
            yield from self._check_imports()
            seen = view.stray_bits
            yield from peer_calls.pause(keyspace, SETTLE_MS)
            is_settled = seen == view.stray_bits and view.state_ok

    def _check_imports(self) -> Steps:
        """Ask the owners whether they are moving slots here, where our IMPORTING marks may be wrong.

        A replica lacks a mark if the stream could not carry it, and older files have marks for stray keys.
        """
        view = self._view
        marks = self._cluster.marks
        marks.unchecked_imports &= self._context.keyspace.slots_with_keys(view.importing_bits)
        owners = (view.slot_owner[slot] for slot in slots_of(marks.unchecked_imports | view.unchecked_bits))
        for owner in dict.fromkeys(filter(None, owners)):
            if not owner.is_working:
                continue
            began_ms = self._context.keyspace.steady_ms
            try:
                yield from self._ask(owner)
            except MigrationError as error:
                if error.code is ErrorCode.DENIED:
                    yield from self._go_by_claim(owner, began_ms)

    def _ask(self, owner: Node) -> Steps:
        with self._links.open(owner) as link:
            yield from peer_calls.await_login(link)
            words = (yield from peer_calls.read_nodes(link)).get(owner.id, [])
        members = {node.id.encode() for node in own_shard(self._view).nodes}
        opened = filter(None, map(_match_migrating, words))
        migrating = bits_of(int(match[1]) % SLOT_COUNT for match in opened if match[2] in members)
        marks = self._cluster.marks
        answered = (marks.unchecked_imports | self._view.unchecked_bits) & peer_calls.owned_in(words)
        marks.unchecked_imports &= ~answered
        self._report(answered & migrating, answered & ~migrating)

    def _go_by_claim(self, owner: Node, since_ms: int) -> Steps:
        """If the owner refuses our login, let its claim on the cluster bus confirm its slots."""
        view = self._view
        yield from peer_calls.pause(self._context.keyspace, reply_timeout_ms(self._context))
        if owner.contact.data_received_ms > since_ms:
            self._cluster.marks.unchecked_imports &= ~owner.slot_bits
            self._report(0, view.unchecked_bits & owner.slot_bits)

    def _report(self, confirmed: int, denied: int) -> None:
        if confirmed or denied:
            self._cluster.step(ImportsChecked(confirmed, denied))
            self._cluster.update_gates()
