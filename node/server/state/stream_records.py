"""The registry of Shoal's own records, which carry the state that belongs to no key.

In the replication stream and among the commands of an AOF, a record is the argument of REPLCONF GETACK. In a
snapshot, the state is in auxiliary fields. Other servers ignore both forms.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from enum import IntEnum, auto
from typing import NamedTuple


class Record(IntEnum):
    """The kinds of records, in the order of a snapshot's fields."""

    MARKER = auto()
    """Numbers the writes in durable mode (`replication/marker_log.py`)."""
    POPS = auto()
    """The popped elements that await a receipt (`writes/pop_log.py`)."""
    DOUBTS = auto()
    """The keys of unanswered MIGRATEs (`cluster/doubt_log.py`)."""
    PROVENANCE = auto()
    """The dataset's shard, first replication ID, stamps and ancestry (`replication/provenance.py`)."""
    STAMPS = auto()
    """The changes of the stamps, which are saved with the provenance (`replication/stamps.py`)."""
    HANDOFFS = auto()
    """The stages of atomic slot migrations (`cluster/migration/journal.py`)."""


class RecordHandler(NamedTuple):
    """How the owner of one kind reads and writes it."""

    prefixes: tuple[bytes, ...]
    apply: Callable[[bytes], None]
    """Takes an argument with one of those prefixes, from the primary or the AOF."""
    fields: Callable[[], dict[bytes, bytes]] = dict
    """Returns the present state as auxiliary fields."""
    commands: Callable[[], bytes] = bytes
    """Returns it as commands, for an AOF without an RDB preamble."""
    load: Callable[[Mapping[bytes, bytes]], None] = lambda auxiliary: None
    """Takes it from the fields of a snapshot that has replaced the dataset."""
    wants_ack: bool = True
    """Whether a replica answers the GETACK."""


class StreamRecords:
    """Passes each record to its owner, and collects the state of all owners for a file."""

    def __init__(self) -> None:
        self._handlers: dict[Record, RecordHandler] = {}

    def register(self, kind: Record, handler: RecordHandler) -> None:
        self._handlers = dict(sorted({**self._handlers, kind: handler}.items()))

    def apply(self, argument: bytes) -> bool:
        """Apply the argument of a GETACK if it is a known record. Returns whether to send an ACK."""
        wants_ack = True
        for handler in self._handlers.values():
            if argument.startswith(handler.prefixes):
                handler.apply(argument)
                wants_ack = handler.wants_ack
        return wants_ack

    def load(self, auxiliary: Mapping[bytes, bytes]) -> None:
        for handler in self._handlers.values():
            handler.load(auxiliary)

    def snapshot_fields(self) -> dict[bytes, bytes]:
        return _fields_of(self._handlers.values())

    def aof_base_fields(self) -> dict[bytes, bytes]:
        """Return the fields for the RDB preamble of an AOF. Their order differs only by tradition."""
        marker, *others = self._beginning_with(Record.MARKER, Record.POPS, Record.PROVENANCE)
        return marker.fields() | {b"aof-base": b"1"} | _fields_of(others)

    def aof_base_commands(self) -> bytes:
        return b"".join(handler.commands() for handler in self._beginning_with(Record.PROVENANCE))

    def _beginning_with(self, *kinds: Record) -> list[RecordHandler]:
        return [self._handlers[kind] for kind in dict.fromkeys([*kinds, *self._handlers])]


def _fields_of(handlers: Iterable[RecordHandler]) -> dict[bytes, bytes]:
    return {name: value for handler in handlers for name, value in handler.fields().items()}
