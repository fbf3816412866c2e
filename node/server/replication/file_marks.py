"""Marks the keys that await a kept copy in the data files, and collects what the loaded files have marked.

The mark is a field of a snapshot, and a record of the AOF and of the replication stream
(`persistence/unserved_slots.py`). Replicas only copy it to their files.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from shoal.cluster.slot_sets import ALL_SLOTS, bits_of
from shoal.cluster.state.handoff_state import HANDOFFS_FIELD
from shoal.node.persistence.unserved_slots import KEPT_FIELD, Keeping, format_kept
from shoal.node.server.persistence.aof_state import AofState
from shoal.node.server.replication.provenance import as_commands
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.stream_records import Record, RecordHandler
from shoal.node.server.writes.propagation import Propagation

if TYPE_CHECKING:
    from shoal.cluster.state.saved import SavedConfig

_NONE_PENDING = format_kept(Keeping.PENDING, 0)


class FileMarks:
    """The marks of this node's files."""

    def __init__(self, context: ServerContext, propagation: Propagation, aof: AofState) -> None:
        self._propagation = propagation
        self._aof = aof
        self.loaded: dict[bytes, bytes] = {}
        """The header of the snapshot that was loaded last, with the records that have followed it."""
        self.unchecked_imports = 0
        """The importing slots of files without the mark. Earlier releases imported a slot with stray keys."""
        prefixes = (KEPT_FIELD + b"=", HANDOFFS_FIELD + b"=")
        handler = RecordHandler(prefixes, self._apply, self._fields, self._commands, self.load)
        context.records.register(Record.MARKS, handler)

    @property
    def _value(self) -> bytes:
        """What the files say. It is empty until this dataset has taken part in a move, or lost a slot."""
        return self.loaded.get(KEPT_FIELD, b"")

    def load(self, auxiliary: Mapping[bytes, bytes]) -> None:
        """Take the fields of a snapshot that has replaced the dataset."""
        self.loaded = dict(auxiliary)
        self.unchecked_imports = 0 if self._value else ALL_SLOTS  # `update` narrows them down

    def _apply(self, argument: bytes) -> None:
        name, _, value = argument.partition(b"=")
        self._set(name, value)

    def _set(self, name: bytes, value: bytes) -> None:
        self.loaded[name] = value
        if self._aof.is_recording:
            self._propagation.flush()
            self._aof.pending.append(as_commands({name: value}))

    def _fields(self) -> dict[bytes, bytes]:
        return {KEPT_FIELD: self._value} if self._value else {}

    def _commands(self) -> bytes:
        return as_commands(self._fields())

    def start(self, saved: SavedConfig | None) -> None:
        """Continue the loaded files, once their marked keys are gone or nodes.conf hides them."""
        importing = bits_of(slot for slot, _ in saved.importing) if saved is not None else 0
        self.unchecked_imports = 0 if self._value else importing
        if saved is None:
            self.mark(0)
        has_none = saved is None or not (saved.is_replica or saved.handoffs)
        if has_none and self.loaded.get(HANDOFFS_FIELD):
            self._set(HANDOFFS_FIELD, b"")  # or the AOF would mark the later keys of their slots

    def update(self, importing: int, hidden: int) -> None:
        """Begin to mark the files when keys first arrive or are hidden. Both arguments are slot sets."""
        self.unchecked_imports &= importing
        if (importing or hidden) and not (self._value or self.unchecked_imports):
            self._set(KEPT_FIELD, _NONE_PENDING)

    def mark(self, pending: int, *, replicates: bool = True) -> None:
        """Mark these slots, and no others."""
        stream = self._propagation.stream
        value = format_kept(Keeping.PENDING, pending) if pending else _NONE_PENDING
        if value == (self._value or _NONE_PENDING):
            return
        self._set(KEPT_FIELD, value)
        if replicates and stream.is_recording and not stream.is_frozen:
            self._propagation.flush()
            stream.forward(self._commands())
