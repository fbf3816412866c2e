"""This node's copy of the shared users, libraries and directives: in memory, in its file, and in force.

How it arises: a node takes changes before it is part of a cluster, and keeps its users when it leaves one.
Why it matters: if those were replicated, a new node could replace the cluster's password with its own.
The rule: they are *drafts*, which no other node sees. A node that has slots when it first catches up is one
of the initial primaries, and it shares its drafts. Any other node drops them.

Of two entries for the same name, the greater wins (`entries.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from hashlib import sha256
from typing import Protocol

from shoal.cluster.effects import Level
from shoal.node.server.cluster.shared_state.entries import Entry, EntryTable, Key, decode
from shoal.node.server.state.context import ServerContext

HEADING = b"shoal-shared-state 1"
DRAFT = b""
"""The author of a draft. Its counter is 0, so it loses to any change that a majority has seen."""
_PRIVATE = b"own "
"""Before the kind of a private entry in the file."""


class File(Protocol):
    """The file that stores the shared state. Both methods raise OSError."""

    def read(self) -> bytes | None:
        """Return the file's contents, or None if there is no file."""

    def write(self, chunks: Iterable[bytes]) -> None:
        """Replace the file atomically and durably. Only its owner can read it."""


class Store:
    """Holds, saves and applies this node's entries.

    `appliers` put the entries of each kind in force. Other kinds are only kept and passed on.
    """

    file: File
    """The runtime sets it."""

    def __init__(
        self, context: ServerContext, appliers: Mapping[bytes, Callable[[Sequence[Entry]], None]]
    ) -> None:
        self._context = context
        self._appliers = appliers
        self.table = EntryTable()
        self.drafts: dict[Key, Entry] = {}
        self.private: dict[Key, Entry] = {}
        """Entries that are saved but never replicated, such as the configuration of the last start."""
        self.owner = b""
        """The id of the node whose entries these are."""
        self.unrepeated: set[Key] = set()
        """The names whose last change was a command to other nodes only. See `WriteBatch.repeats`."""
        self.save_error = ""
        self.saved_digest = self.table.digest
        """The digest of the entries in the file."""
        self.on_saved: Callable[[], None] = lambda: None

    # --- the file: a heading, the owner and a checksum, then the table, drafts and private entries ---

    def load(self) -> None:
        """Read the file. Raises OSError or ValueError, and then changes nothing."""
        if (data := self.file.read()) is None:
            return
        heading, owner, checksum, size, body = [*data.split(b"\n", 4), b"", b"", b"", b""][:5]
        if heading != HEADING or checksum != sha256(body).hexdigest().encode():
            raise ValueError("it is damaged, or from a later version")
        saved = decode(body)
        count = int(size)
        self.owner = owner
        self.private = {}
        self.drafts = {}
        for entry in saved[count:]:
            if entry.kind.startswith(_PRIVATE):
                private = entry._replace(kind=entry.kind.removeprefix(_PRIVATE))
                self.private[private.key] = private
            else:
                self.drafts[entry.key] = entry
        for entry in saved[:count]:
            self.table.add(entry)
        self.saved_digest = self.table.digest

    def apply_all(self, instead: Iterable[Entry]) -> None:
        """Apply all entries and drafts. Those in `instead` override them."""
        entries = self.table.entries | self.drafts | {entry.key: entry for entry in instead}
        self.apply(list(entries.values()))

    def save(self) -> None:
        """Write the file.

        After a failure the entries stay in force, but this node does not count towards a majority.
        """
        private = (entry._replace(kind=_PRIVATE + entry.kind) for entry in self.private.values())
        body = b"".join([*self.table.encode(), *map(Entry.encode, (*self.drafts.values(), *private))])
        head = HEADING, self.owner, sha256(body).hexdigest().encode(), b"%d\n" % len(self.table.entries)
        try:
            self.file.write([b"\n".join(head), body])
        except OSError as error:
            if not self.save_error:
                self._context.log(Level.WARNING, f"Cannot save the shared state: {error}")
            self.save_error = error.strerror or str(error)
        else:
            self.save_error = ""
            self.saved_digest = self.table.digest
            self.on_saved()

    # --- changes -----------------------------------------------------------------------------------

    def adopt(self, entries: Iterable[Entry]) -> None:
        """Save and apply those of the entries that win."""
        newer = []
        for entry in entries:
            old = self.table.get(entry.key)
            if self.table.add(entry):
                newer.append(entry)
                self.drafts.pop(entry.key, None)
                is_new_command = old is None or old.cause != entry.cause
                if is_new_command and entry.author != self.owner:
                    self.unrepeated.add(entry.key)
        if newer:
            self.save()
            self.apply(newer)

    def put_private(self, entries: Iterable[Entry]) -> None:
        """Save entries that only this node needs. The file is written only if one has changed."""
        if changed := {entry.key: entry for entry in entries if self.private.get(entry.key) != entry}:
            self.private |= changed
            self.save()

    def add_drafts(self, drafts: Sequence[Entry]) -> None:
        """Save and apply a change that this node has taken outside any cluster."""
        assert all(draft.author == DRAFT and draft.counter == 0 for draft in drafts)
        self.drafts |= {draft.key: draft for draft in drafts}
        self.save()
        self.apply(drafts)

    def settle_drafts(self, *, is_initial_primary: bool) -> None:
        """After catching up, share the drafts if this node is an initial primary, or else drop them."""
        drafts = self.drafts
        self.drafts = {}
        if not drafts:
            return
        if is_initial_primary:
            self.apply([draft for draft in drafts.values() if self.table.add(draft)])
        else:
            text = "This node has joined a cluster, so it does not share what was changed on it before"
            self._context.log(Level.NOTICE, text)
        self.save()

    def leave_cluster(self, keeping: Container[bytes]) -> None:
        """Turn the entries of some kinds into drafts, and drop the others."""
        entries = [entry._replace(counter=0, author=DRAFT) for entry in self.table.entries.values()]
        self.drafts = {each.key: each for each in (*entries, *self.drafts.values()) if each.kind in keeping}
        self.table.clear()
        self.private.clear()
        self.unrepeated.clear()
        self.save()

    def apply(self, entries: Sequence[Entry]) -> None:
        """Put entries in force, without storing them."""
        for kind, apply in self._appliers.items():
            if of_kind := [entry for entry in entries if entry.kind == kind]:
                apply(of_kind)


class WriteBatch:
    """The entries that one command will make. It collects them first, so an error changes nothing.

    `cause` is a digest of the command, or empty for a change that no client has sent.
    """

    def __init__(self, store: Store, cause: bytes) -> None:
        self._store = store
        self._cause = cause
        self.values: dict[Key, tuple[bytes, ...]] = {}
        self.had_no_effect: set[Key] = set()
        """The names for which the command must not count as a repetition on other nodes."""
        self.on_success: Callable[[], None] = lambda: None

    def put(self, kind: bytes, name: bytes, *value: bytes) -> None:
        """Set a name's value. Without a value, delete the name."""
        self.values[kind, name] = value

    def entries(self, counter: int, author: bytes) -> list[Entry]:
        """Return the collected values as entries of this version."""
        return [
            Entry(*key, counter, author, b"" if key in self.had_no_effect else self._cause, value)
            for key, value in self.values.items()
        ]

    def repeats(self, kind: bytes, name: bytes) -> bool:
        """Whether the same command, sent to another node, has made the last change of this name.

        How it arises: cluster clients send FUNCTION LOAD or ACL DELUSER to one node after the other.
        Why it matters: the second node would reply that the library exists, or that the user does not.
        The rule: each node lets that command succeed once, without an effect. It writes the same value
        again, because the first node may not have got a majority for it.
        """
        key = (kind, name)
        entry = self._store.table.get(key)
        if entry is not None and entry.cause == self._cause and key in self._store.unrepeated:
            self.values[key] = entry.value
            return True
        return False
