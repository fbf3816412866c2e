"""Replicates function libraries to all nodes. A library's entry in the shared table has its code.

How it arises: libraries are also part of the dataset. Snapshots, the AOF and primaries bring their own.
Why it matters: an old snapshot would revive a deleted library, and a replica would get each change twice.
The rule: only a primary applies entries, with ordinary commands for its replicas and its AOF. It does so
again whenever its libraries change in any other way. Libraries without an entry are left alone.

Cluster clients send FUNCTION commands to each primary. A duplicate of the command that another node has
already run (`WriteBatch.repeats`) succeeds without validation, and changes no library.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence

from shoal.cluster.effects import Level
from shoal.node.resp.replies import OK, CommandError, Reply
from shoal.node.scripting.library_header import split_header
from shoal.node.server.cluster.shared_state.entries import Entry, Key, Value
from shoal.node.server.cluster.shared_state.store import WriteBatch
from shoal.node.server.scripting.functions import Functions
from shoal.node.server.state.context import ServerContext
from shoal.node.server.writes.propagation import Propagation

LIBRARY = b"library"


class SharedLibraries:
    """Turns FUNCTION commands into shared changes, and keeps the loaded libraries equal to the entries."""

    def __init__(self, context: ServerContext, functions: Functions, propagation: Propagation) -> None:
        self._context = context
        self._functions = functions
        self._propagation = propagation
        self.entries: dict[bytes, Entry] = {}
        self._copies: dict[bytes, bytes] = {}
        """The code of other nodes' local libraries. One is loaded if its name is free."""
        self.are_current = False
        """Whether this primary has caught up, so that no entry is older than what it got as a replica."""
        self._matching: tuple[bytes, ...] | None = None
        """The libraries of the keyspace, when they last matched the entries."""

    # --- commands ----------------------------------------------------------------------------------

    def load(self, code: bytes, batch: WriteBatch, *, replace: bool) -> Reply:
        """Plan FUNCTION LOAD: validate the library, and add it to `batch`."""
        name, _ = split_header(code)
        if not batch.repeats(LIBRARY, name):
            self._functions.with_loaded(code, replace=replace)
            batch.put(LIBRARY, name, code)
        return name

    def delete(self, name: bytes, batch: WriteBatch) -> Reply:
        """Plan FUNCTION DELETE: check that the library exists, and add its deletion to `batch`."""
        if not batch.repeats(LIBRARY, name):
            if name not in self._wanted():  # or else it may only have lost a function to a newer library
                self._functions.without(name)
            batch.put(LIBRARY, name)
        return OK

    def restore(self, codes: Iterable[bytes], batch: WriteBatch, *, flush: bool, replace: bool) -> Reply:
        """Plan FUNCTION RESTORE or FLUSH: validate the libraries, and add the changes to `batch`."""
        named = [(split_header(code)[0], code) for code in codes]
        if flush or not all(batch.repeats(LIBRARY, name) for name, _ in named):
            self._functions.with_restored([code for _, code in named], flush=flush, replace=replace)
            for name in [*self._functions.libraries, *self._wanted()] if flush else ():
                batch.put(LIBRARY, name)
            for name, code in named:
                batch.put(LIBRARY, name, code)
        return OK

    # --- entries -----------------------------------------------------------------------------------

    def apply(self, entries: Sequence[Entry]) -> None:
        """Take new entries from the store, and load them as soon as this node may write."""
        self.entries |= {entry.name: entry for entry in entries}
        self._matching = None
        self.reconcile()

    def values(self) -> dict[Key, Value]:
        """Return the code of each loaded library, shared or not, in the form of an entry's value."""
        return {(LIBRARY, name): (each.code,) for name, each in self._functions.libraries.items()}

    def set_copies(self, copies: dict[bytes, bytes]) -> None:
        """Replace the unshared libraries that this node has copied from its peers when it was new."""
        if copies != self._copies:
            self._copies = copies
            self._matching = None
            self.reconcile()

    @property
    def has_any(self) -> bool:
        return bool(self.entries or self._copies)

    def keep_only(self, keys: Container[Key]) -> None:
        """Forget the entries that the store has dropped. Their libraries stay as local ones."""
        for name in [name for name in self.entries if (LIBRARY, name) not in keys]:
            del self.entries[name]

    @property
    def may_write(self) -> bool:
        """Whether this node may change its libraries now.

        A primary that may have been replaced must not add to its replication stream.
        """
        gates = self._context.gates
        cluster = self._context.cluster
        if cluster is None or not (self.are_current and gates.is_primary and cluster.view.myself.is_primary):
            return False
        if gates.loading or gates.is_script_suspended or gates.pause.until_ms:
            return False
        myself = cluster.view.myself
        can_be_replaced = myself.slot_count and myself.replicas
        return not can_be_replaced or (gates.cluster_ok and not gates.durability_problem)

    @property
    def is_due(self) -> bool:
        """Whether the libraries may differ from the entries, and can be reconciled now."""
        return self._matching is not self._context.keyspace.functions and self.may_write

    def reconcile(self) -> None:
        """Load and delete libraries until they match the entries, and propagate those changes."""
        if not (self.has_any and self.is_due):
            return
        changes = self._context.keyspace.changes
        wanted = self._wanted()
        present = self._functions.libraries
        self._delete(
            [name for name in present if name in self.entries and present[name].code != wanted.get(name)]
        )
        # A broken library is tried again, because it may only have timed out.
        working = {name for name, each in self._functions.libraries.items() if not each.is_broken}
        missing = [code for name, code in wanted.items() if name not in working]
        error = self._load(missing)
        if error:
            self._load_in_order(wanted)
        taken = {*self.entries, *self._functions.libraries}
        copies = {name: code for name, code in self._copies.items() if name not in taken}
        error = self._load(list(copies.values()))
        if error:
            self._load_each(copies)
        self._propagation.propagate_recorded()
        # Any successor would make these changes too, so they do not show that our data is newer.
        self._propagation.stream.shared_changes += self._context.keyspace.changes - changes
        self._matching = self._context.keyspace.functions

    def _wanted(self) -> dict[bytes, bytes]:
        """The code of each library, the newest first."""
        entries = sorted(self.entries.values(), key=lambda entry: entry.rank, reverse=True)
        return {entry.name: entry.value[0] for entry in entries if entry.value}

    def _load_in_order(self, wanted: dict[bytes, bytes]) -> None:
        """Reload all libraries, newest first, so that all nodes resolve a clash of function names alike."""
        present = self._functions.libraries
        own = {name: each.code for name, each in present.items() if name not in wanted and not each.is_broken}
        reloaded = wanted | own
        if present.keys() <= reloaded.keys():
            self._functions.flush()
            self._propagate(b"FLUSH")
        else:  # a broken local library stays, because its source could not be loaded again
            self._delete([name for name in present if name in reloaded])
        self._load_each(reloaded)

    def _load_each(self, codes: dict[bytes, bytes]) -> None:
        """Load libraries one by one, so that one which fails does not keep out the rest."""
        for name, code in codes.items():
            if error := self._load([code]):
                self._context.log(Level.WARNING, f"The library {name!r} cannot be loaded: {error}")

    def _delete(self, names: Sequence[bytes]) -> None:
        """Delete these libraries, and propagate a FUNCTION DELETE for each."""
        if names:
            self._functions.delete(*names)
        for name in names:
            self._propagate(b"DELETE", name)

    def _load(self, codes: Sequence[bytes]) -> CommandError | None:
        """Load all these libraries or none, and return the error.

        One by one, thousands would stall the node for seconds.
        """
        try:
            if codes:
                self._functions.restore(codes, flush=False, replace=True)
        except CommandError as error:
            return error
        for code in codes:
            self._propagate(b"LOAD", b"REPLACE", code)
        return None

    def _propagate(self, *arguments: bytes) -> None:
        if self._propagation.is_wanted:
            self._propagation.add(0, (b"FUNCTION", *arguments))
