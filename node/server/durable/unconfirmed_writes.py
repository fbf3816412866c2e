"""Finds out what the unconfirmed writes of a durable primary have changed, once it cannot confirm them.

How it arises: a replica or a disk fails after a write has run. No reply may show that write.
Why it matters: one such write would stop the reads of all keys, for as long as the outage lasts.
The rule: during an outage, a read of keys that no unconfirmed write names is answered at once. Those writes
are read from the backlog, so a shard that works keeps no account of them.
Why it is safe: such keys are as they were at the last confirmed marker, which every successor has. If the
backlog does not reach that marker, or a write may change keys that it does not name, no key counts as safe.
"""

from __future__ import annotations

from typing import NamedTuple

from shoal.node.commands.spec import Flag, KeyUse
from shoal.node.persistence.aof_reader import AofReader
from shoal.node.resp.parser import Arguments
from shoal.node.server.replication.marker_log import sequence_of
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.session import Session
from shoal.node.server.writes.replication_stream import ReplicationStream

MAX_SCAN_BYTES = 16 * 1024 * 1024
"""Reading more would stall the node."""
_CHANGE_NO_KEY = frozenset({b"SELECT", b"MULTI", b"EXEC", b"PING", b"REPLCONF", b"PUBLISH", b"SPUBLISH"})
_DELIVERIES = frozenset({"XCLAIM", "XGROUP|SETID"})
"""The forms in which XREADGROUP is propagated."""


class _Point(NamedTuple):
    """A place in the replication stream."""

    replid: str
    offset: int
    sequence: int
    """The marker that covers all writes before it."""


class UnconfirmedWrites:
    """The writes after a primary's last confirmed marker. They are read only when a question needs them."""

    def __init__(self, stream: ReplicationStream, table: CommandTable) -> None:
        self._stream = stream
        self._table = table
        self._confirmed: _Point | None = None
        """A recent point before which all writes are confirmed."""
        self._awaited: _Point | None = None
        """The point that will replace it."""
        self._scanned: _Point | None = None
        """How far the next three are up to date, and the marker that was confirmed then."""
        self._keys: set[bytes] = set()
        self._has_other_keys = False
        """Whether keys that are not in `_keys` may have changed."""
        self._has_removal = False

    def follow(self, needed_sequence: int) -> None:
        """Keep track of where the unconfirmed writes begin. Call this a few times a second."""
        history = self._stream.history
        confirmed = self._stream.confirmed_sequence
        if self._awaited is not None and self._awaited.sequence > confirmed:
            return
        here = _Point(history.replid, history.offset, needed_sequence)
        self._confirmed = here if needed_sequence <= confirmed else self._awaited
        self._awaited = here
        if self._scanned is not None and self._scanned.sequence != confirmed:
            self._forget()

    def are_hidden_from(self, entry: CommandEntry, argv: Arguments) -> bool:
        """Whether a command only reads keys that none of these writes has changed."""
        if not (_reads_only_named_keys(entry) and self._scan()) or self._has_other_keys:
            return False
        keys = [argv[position] for position in entry.spec.key_positions(argv)]
        return bool(keys) and self._keys.isdisjoint(keys)

    def may_include_pop_by(self, session: Session) -> bool:
        """Whether this client has made one of these writes, and one of them has removed data."""
        if not self._scan():
            return True
        assert self._confirmed is not None
        return self._has_removal and session.write_offset > self._confirmed.offset

    def _forget(self) -> None:
        self._scanned = None
        self._keys = set()
        self._has_other_keys = False
        self._has_removal = False

    def _scan(self) -> bool:
        """Read the new end of the backlog. Returns False if some of the writes cannot be read."""
        history = self._stream.history
        confirmed = self._stream.confirmed_sequence
        if self._scanned is not None and self._scanned.sequence != confirmed:
            self._forget()
        start = self._scanned or self._confirmed
        if start is None or start.replid != history.replid or history.backlog is None:
            return False
        size = history.offset - start.offset
        if size > MAX_SCAN_BYTES or not history.backlog.holds(start.offset + 1):
            return False
        data = history.backlog.read_from(start.offset + 1, size) if size else b""
        writes: list[Arguments] = []
        for argv, end_offset in AofReader(start.offset).feed(data):
            sequence = sequence_of(argv)
            if sequence is not None and sequence <= confirmed:
                self._confirmed = _Point(start.replid, end_offset, sequence)
                writes.clear()
            elif argv[0].upper() not in _CHANGE_NO_KEY:
                writes.append(argv)
        for argv in writes:
            self._add(argv)
        self._scanned = _Point(start.replid, history.offset, confirmed)
        return True

    def _add(self, argv: Arguments) -> None:
        """Record the keys of one write, and whether it removes data."""
        entry = self._table.look_up(argv)
        if entry is None:  # its command has been renamed
            self._has_other_keys = True
            self._has_removal = True
            return
        spec = entry.spec
        self._keys.update(argv[position] for position in spec.key_positions(argv))
        self._has_other_keys |= entry.writes_any_key or not entry.names_keys
        self._has_removal |= spec.name in _DELIVERIES or any(KeyUse.DELETE in keys.use for keys in spec.keys)


def _reads_only_named_keys(entry: CommandEntry) -> bool:
    """Whether a command shows nothing but the present values of the keys that it names.

    A script, a module's command and SORT_RO may read others. A blocking read may wait for later writes.
    """
    spec = entry.spec
    may_read_others = entry.script_at or spec.plug_in or spec.group == "module" or spec.name == "SORT_RO"
    is_plain_read = Flag.READONLY in spec.flags and Flag.BLOCKING not in spec.flags and not entry.is_write
    return is_plain_read and not may_read_others
