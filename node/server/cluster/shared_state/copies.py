"""Gives a new node the users and libraries that are *local*: they have no cluster-wide record.

How it arises: turning shared state on merges nothing, so earlier users and libraries are local.
Why it matters: the application would fail on a new shard, or after a failover to a new replica.
The rule: a node that is in no shard copies them as it catches up, which is before it is placed or serves a
key. For each name that it lacks, it takes what most primaries have. The copies are local too.
A node whose configuration has users copies none from the others' configuration. Its own may be the newer one,
and a user that was taken out of it would be handed from node to node for ever.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from shoal.cluster.effects import Level
from shoal.node.server.acl.users import DEFAULT
from shoal.node.server.cluster.shared_state.configured import Configured, latest_dedup_records
from shoal.node.server.cluster.shared_state.libraries import LIBRARY, SharedLibraries
from shoal.node.server.cluster.shared_state.records import Key, Record, describe
from shoal.node.server.cluster.shared_state.store import DRAFT, Store
from shoal.node.server.cluster.shared_state.users import USER, SharedUsers, edited_user
from shoal.node.server.state.context import ServerContext

_CONFIGURED = b"configured"
"""The cause of a local user that is as its node's configuration has it."""


class Copies:
    """Offers this node's unshared users and libraries to new nodes, and adopts those of others."""

    def __init__(
        self,
        context: ServerContext,
        store: Store,
        users: SharedUsers,
        libraries: SharedLibraries,
        configured: Configured,
    ) -> None:
        self._context = context
        self._store = store
        self._configured = configured
        self._users = users
        self._libraries = libraries

    def local_records(self) -> list[Record]:
        """Return this node's unshared users and libraries, encoded as records for a new node."""
        return [
            Record(*key, 0, DRAFT, _CONFIGURED if self._configured.values.get(key) == value else b"", value)
            for key, value in (self._users.values() | self._libraries.values()).items()
            if key not in self._store.records.entries
        ]

    def take(self, offers: Sequence[Sequence[Record]]) -> None:
        """Copy the users and libraries that we lack and that at least half of the offers contain.

        Each offer is one node's `local_records`. The most common version of a name wins.
        """
        own = {*self._store.records.entries, *self._users.values(), *self._libraries.values()}
        versions: dict[Key, Counter[Record]] = {}
        for record in sorted(record for offer in offers for record in offer if record.key not in own):
            versions.setdefault(record.key, Counter())[record] += 1
        copies = [each.most_common(1)[0][0] for each in versions.values() if 2 * each.total() >= len(offers)]
        if self._users.are_configured:
            copies = [copy for copy in copies if copy.cause != _CONFIGURED]
        if copies := list(filter(self._is_wanted, copies)):
            self._store.add_notes(copies)
            self.apply()
            self._context.log(Level.NOTICE, f"Copied from other nodes: {describe([c.key for c in copies])}")
        if left := sorted(versions.keys() - {copy.key for copy in copies}):
            remedy = "If it needs them, share them with ACL SETUSER or FUNCTION LOAD REPLACE"
            self._context.log(
                Level.WARNING, f"This node lacks the local {describe(left)} of others. {remedy}"
            )

    def _is_wanted(self, copy: Record) -> bool:
        """Whether to use a copy. A shared record or this node's own configuration takes precedence."""
        if copy.kind not in (USER, LIBRARY) or not copy.value or copy.key in self._store.records.entries:
            return False
        own = self._configured.values.get(copy.key)
        return not own or (copy.name == DEFAULT and self._users.may_replace_default(own, copy))

    def apply(self) -> None:
        """Activate the copied users and libraries. A copy follows the edits of the file that it came from."""
        copies = list(filter(self._is_wanted, self._store.notes.values()))
        dedups = latest_dedup_records(self._store) if copies else {}
        self._users.apply(
            [
                copy._replace(value=edited_user(copy, dedups.get(copy.key, copy).value))
                for copy in copies
                if copy.kind == USER
            ]
        )
        self._libraries.set_copies({copy.name: copy.value[0] for copy in copies if copy.kind == LIBRARY})
