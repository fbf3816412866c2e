"""Serializes the changes that different nodes make to the shared users, libraries and directives.

How it arises: ACL SETUSER edits a user, but its entry has the whole user.
Why it matters: of two edits of the same version one would be lost, and that may be a revocation.
The rule: a node first claims a ballot, by writing an entry like any other. Once a majority has saved the
claim, it makes its change with the claim's counter. It acknowledges the change only if no greater claim has
appeared by the time that a majority has saved that too.
Why it is right: the majority of any greater claim has a node that got the change first, and passes it on. The
entries of a smaller claim lose. So it is safe to claim at any time, and waiting only spares clients an error.

Source: these are the two phases of Paxos.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.node.server.cluster.shared_state.entries import Entry
from shoal.node.server.cluster.shared_state.store import Store

BALLOT = b"turn"
"""The kind of a claim's entry, in the file and on the wire."""
BALLOT_KEY = BALLOT, b""
_BEGUN = (b"begun",)
_ENDED = (b"ended",)
"""It sorts after `_BEGUN`, so it replaces its own claim, and no greater one."""


class Ballots:
    """Claims and ends ballots. The node with the greatest one may make the next change."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._table = store.table

    @property
    def current(self) -> Entry | None:
        """The greatest claim, unless its ballot has ended."""
        claim = self._table.get(BALLOT_KEY)
        return claim if claim is not None and claim.value == _BEGUN else None

    def claim(self, losses: int) -> Entry:
        """Claim a ballot above all known counters. `losses` is how often this change has had to give way.

        Of claims at the same time, the one that has lost most often wins. So no node starves.
        """
        claim = Entry(*BALLOT_KEY, self._table.counter + 1 + losses, self._store.owner, b"", _BEGUN)
        self._store.adopt([claim])
        assert self.current == claim
        return claim

    def has_won(self, claim: Entry) -> bool:
        """Whether our claim is still the greatest, and its counter beats that of every other entry."""
        others = (entry for key, entry in self._table.entries.items() if key != BALLOT_KEY)
        return self.current == claim and all(entry.counter < claim.counter for entry in others)

    def is_overtaken(self, claim: Entry, written: Iterable[Entry]) -> bool:
        """Whether a greater claim or another write has superseded our change."""
        entries = self._table.entries
        return self.current != claim or any(entries[each.key].value != each.value for each in written)

    def end(self) -> bool:
        """End this node's ballot, so that the others stop waiting for it. Returns False if it has none."""
        claim = self.current
        if claim is None or claim.author != self._store.owner:
            return False
        self._store.adopt([claim._replace(value=_ENDED)])
        return True
