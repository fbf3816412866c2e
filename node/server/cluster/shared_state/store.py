"""This node's records: in memory, in its file, and in force.

How it arises: a node takes changes before it is part of a cluster, and keeps its users when it leaves one.
Why it matters: if those were records, a new node could replace the cluster's password with its own.
The rule: they are *drafts*, which no other node sees. A node that has slots when it first catches up is one
of the initial primaries, and its drafts become records. Any other node drops them.

A *record* is the replicated, last-writer-wins value of one user, library or directive. Its `cause` is a
digest of the command that made it. A *note* has the same form, but is private to this node, such as the
configuration that it last started with.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from hashlib import sha256
from typing import Protocol

from shoal.cluster.effects import Level
from shoal.node.server.cluster.shared_state.records import Key, Record, Records, decode
from shoal.node.server.state.context import ServerContext

HEADING = b"shoal-shared-state 1"
DRAFT = b""
"""The author of a draft. Its counter is 0, so it loses to any change that a majority has seen."""
_OWN = b"own "
"""Before the kind of a note in the file. Shoal 0.3 reads it as a draft that has no effect."""


class File(Protocol):
    """The file that stores the shared state. Both methods raise OSError."""

    def read(self) -> bytes | None:
        """None if there is no file."""

    def write(self, chunks: Iterable[bytes]) -> None:
        """Replace the file atomically and durably. Only its owner can read it."""


class Store:
    """Holds, saves and applies this node's records.

    `appliers` put the records of each kind in force. Other kinds are only kept and passed on.
    """

    file: File
    """The runtime sets it."""

    def __init__(
        self, context: ServerContext, appliers: Mapping[bytes, Callable[[Sequence[Record]], None]]
    ) -> None:
        self._context = context
        self._appliers = appliers
        self.records = Records()
        self.drafts: dict[Key, Record] = {}
        self.notes: dict[Key, Record] = {}
        """What this node keeps for itself, until it leaves its cluster."""
        self.owner = b""
        """The id of the node whose records these are."""
        self.unrepeated: set[Key] = set()
        """The names whose last change has not been sent to this node as a command. See `Edit.repeats`."""
        self.save_error = ""
        self.saved_digest = self.records.digest
        """The digest of the records in the file."""
        self.on_saved: Callable[[], None] = lambda: None

    # --- the file: a heading, the owner and a checksum, then the records, drafts and notes ---------

    def load(self) -> None:
        """Read the file. Raises OSError or ValueError, and then changes nothing."""
        if (data := self.file.read()) is None:
            return
        heading, owner, checksum, size, body = [*data.split(b"\n", 4), b"", b"", b"", b""][:5]
        if heading != HEADING or checksum != sha256(body).hexdigest().encode():
            raise ValueError("it is damaged, or from a later version")
        saved = decode(body)
        count = int(size)
        own = [each for each in saved[count:] if each.kind.startswith(_OWN)]
        notes = (each._replace(kind=each.kind.removeprefix(_OWN)) for each in own)
        self.owner = owner
        self.notes = {note.key: note for note in notes}
        self.drafts = {each.key: each for each in saved[count:] if not each.kind.startswith(_OWN)}
        for record in saved[:count]:
            self.records.add(record)
        self.saved_digest = self.records.digest

    def apply_all(self, instead: Iterable[Record]) -> None:
        """Apply all records and drafts. Those in `instead` override them."""
        records = *(entry.record for entry in self.records.entries.values()), *self.drafts.values(), *instead
        self.apply(list({record.key: record for record in records}.values()))

    def save(self) -> None:
        """Write the file.

        After a failure the records stay in force, but this node does not count towards a majority.
        """
        notes = (note._replace(kind=_OWN + note.kind) for note in self.notes.values())
        body = b"".join([*self.records.encode(), *map(Record.encode, (*self.drafts.values(), *notes))])
        head = HEADING, self.owner, sha256(body).hexdigest().encode(), b"%d\n" % len(self.records.entries)
        try:
            self.file.write([b"\n".join(head), body])
        except OSError as error:
            if not self.save_error:
                self._context.log(Level.WARNING, f"Cannot save the shared state: {error}")
            self.save_error = error.strerror or str(error)
        else:
            self.save_error = ""
            self.saved_digest = self.records.digest
            self.on_saved()

    # --- changes -----------------------------------------------------------------------------------

    def adopt(self, records: Iterable[Record]) -> None:
        """Save and apply those of the records that win."""
        newer = []
        for record in records:
            old = self.records.get(record.key)
            if self.records.add(record):
                newer.append(record)
                self.drafts.pop(record.key, None)
                if record.author != self.owner and (old is None or old.cause != record.cause):
                    self.unrepeated.add(record.key)
        if newer:
            self.save()
            self.apply(newer)

    def add_notes(self, notes: Iterable[Record]) -> None:
        if changed := {note.key: note for note in notes if self.notes.get(note.key) != note}:
            self.notes |= changed
            self.save()

    def add_drafts(self, drafts: Sequence[Record]) -> None:
        self.drafts |= {draft.key: draft for draft in drafts}
        self.save()
        self.apply(drafts)

    def settle_drafts(self, *, is_initial_primary: bool) -> None:
        """Promote the drafts to records on one of the cluster's initial primaries, or else drop them."""
        drafts = self.drafts
        self.drafts = {}
        if not drafts:
            return
        if is_initial_primary:
            self.apply([draft for draft in drafts.values() if self.records.add(draft)])
        else:
            text = "This node has joined a cluster, so it does not share what was changed on it before"
            self._context.log(Level.NOTICE, text)
        self.save()

    def leave_cluster(self, keeping: Container[bytes]) -> None:
        """Turn the records of some kinds into drafts, and drop the others."""
        records = [entry.record._replace(counter=0, author=DRAFT) for entry in self.records.entries.values()]
        self.drafts = {each.key: each for each in (*records, *self.drafts.values()) if each.kind in keeping}
        self.records.clear()
        self.notes.clear()
        self.unrepeated.clear()
        self.save()

    def apply(self, records: Sequence[Record]) -> None:
        for kind, apply in self._appliers.items():
            if of_kind := [record for record in records if record.kind == kind]:
                apply(of_kind)


class Edit:
    """The records that one command will make. It collects them first, so an error changes nothing."""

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

    def records(self, counter: int, author: bytes) -> list[Record]:
        return [
            Record(*key, counter, author, b"" if key in self.had_no_effect else self._cause, value)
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
        record = self._store.records.get((kind, name))
        if record is not None and record.cause == self._cause and key in self._store.unrepeated:
            self.values[key] = record.value
            return True
        return False
