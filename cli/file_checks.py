"""Validate snapshots and AOFs for `shoal check-rdb` and `shoal check-aof`.

This uses the server's own readers, so the tool and the server always agree on whether a file is valid.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path

from shoal.cli.console.output import Json
from shoal.cli.errors import CliError
from shoal.node.persistence import doubt_format
from shoal.node.persistence.aof_manifest import ManifestError, parse_manifest
from shoal.node.persistence.aof_reader import AofReader
from shoal.node.persistence.errors import AofError, NewerFormatError, RdbError
from shoal.node.persistence.rdb_format import END, SIGNATURES
from shoal.node.persistence.rdb_reader import (
    Auxiliary,
    EmptyKey,
    EntryBatch,
    Event,
    ExpectedSize,
    FunctionLibrary,
    RdbEntry,
    RdbReader,
    SkippedKey,
)

READ_BYTES = 1 << 20
_NO_CHECKSUM = bytes(8)


@dataclass(slots=True)
class SnapshotReport:
    """A summary of a snapshot. It is valid up to `offset`, and `error` describes any damage."""

    size: int = 0
    offset: int = 0
    version: int = 0
    keys: int = 0
    expires: int = 0
    expired: int = 0
    functions: int = 0
    types: Counter[str] = field(default_factory=Counter)
    auxiliary: dict[str, str] = field(default_factory=dict)
    error: str = ""
    is_newer: bool = False
    """Whether the error is no damage, but a format that only newer servers read."""

    def count(self, event: Event, now_ms: int) -> None:
        if isinstance(event, RdbEntry | SkippedKey):
            self.keys += 1
            self.types[event.type_name] += 1
            if event.expiry_ms is not None:
                self.expires += 1
                self.expired += event.expiry_ms < now_ms
        elif isinstance(event, EntryBatch):
            for entry in event.entries():
                self.count(entry, now_ms)
        elif isinstance(event, Auxiliary):
            self.auxiliary[_text(event.name)] = _text(event.value)
        elif isinstance(event, FunctionLibrary):
            self.functions += 1
        elif isinstance(event, EmptyKey) and not self.error:
            self.error = f"the key '{_text(event.key)}' holds a container without elements"


@dataclass(slots=True)
class AofReport:
    """A summary of one file of an AOF, which is valid up to the offset `valid_until`."""

    name: str
    size: int = 0
    valid_until: int = 0
    commands: int = 0
    snapshot: SnapshotReport | None = None
    """The RDB preamble, if there is one."""
    error: str = ""
    in_transaction: bool = False

    @property
    def is_valid(self) -> bool:
        return not self.error and self.valid_until == self.size


def _read_chunks(path: Path) -> Iterator[bytes]:
    with path.open("rb") as file:
        while chunk := file.read(READ_BYTES):
            yield chunk


def _reader(*, verify_checksum: bool = True) -> RdbReader:
    """Create an RDB reader that skips unknown types.

    The tool does not load plug-ins. So it checks only the framing of their values, as Redis's tools do.
    """
    return RdbReader(verify_checksum=verify_checksum, skips_unknown_types=True)


def read_header(path: Path) -> dict[bytes, bytes]:
    """Return the auxiliary fields at the start of a valid snapshot. Raises OSError."""
    events = chain.from_iterable(map(_reader(verify_checksum=False).feed, _read_chunks(path)))
    fields = {}
    for event in events:
        if not isinstance(event, Auxiliary):
            break
        fields[event.name] = event.value
    return fields


def keys_in_doubt(header: Mapping[bytes, bytes]) -> list[bytes]:
    """Return the keys of which an unanswered MIGRATE may have left a copy elsewhere. Raises ValueError."""
    _, doubts = doubt_format.parse_keys(header.get(doubt_format.FIELD, b""))
    return list(doubts)


class KeylessSnapshot:
    """The start of a snapshot of Redis, up to the size hint that precedes the first key."""

    def __init__(self) -> None:
        self._reader = _reader(verify_checksum=False)
        self._data = bytearray()

    def feed(self, chunk: bytes) -> bool:
        """Add a chunk, and return True once everything before the first key has arrived.

        Single bytes are parsed, so that it ends between two items.
        """
        for byte in chunk:
            self._data.append(byte)
            try:
                events = self._reader.feed(bytes([byte]))
            except RdbError as error:
                raise CliError(f"cannot read the snapshot: {error}") from None
            if any(isinstance(event, ExpectedSize) for event in events):
                self._data += bytes([END]) + _NO_CHECKSUM
                return True
        return self._reader.finished

    def write(self, path: Path) -> None:
        path.write_bytes(self._data)


def check_snapshot(path: Path, now_ms: int) -> SnapshotReport:
    """Read a snapshot up to its end or its first error. Raises OSError."""
    report = SnapshotReport()
    reader = _reader()
    for chunk in _read_chunks(path):
        report.size += len(chunk)
        if not _feed_snapshot(report, reader, chunk, now_ms):
            report.size = path.stat().st_size
            return report
    if not reader.finished:
        report.error = f"unexpected end of the file after {report.size} bytes"
    elif reader.surplus and not report.error:
        report.error = f"{len(reader.surplus)} bytes follow the end of the snapshot"
    return report


def _feed_snapshot(report: SnapshotReport, reader: RdbReader, chunk: bytes, now_ms: int) -> bool:
    """Parse the next chunk. Returns False if it is invalid."""
    try:
        for event in reader.feed(chunk):
            report.count(event, now_ms)
    except RdbError as error:
        report.error = str(error)
        report.is_newer = isinstance(error, NewerFormatError)
    report.version = reader.version
    report.offset = reader.offset
    return not report.error


def check_aof(path: Path, now_ms: int) -> AofReport:
    """Read a base or incremental file: an optional RDB preamble, then commands. Raises OSError."""
    report = AofReport(path.name, path.stat().st_size)
    check = _CommandsCheck(0)
    reader: RdbReader | None = None
    for chunk in _read_chunks(path):
        if check.fed == 0 and reader is None and chunk.startswith(SIGNATURES):
            reader = _reader()
            report.snapshot = SnapshotReport()
        if reader is not None and report.snapshot is not None:
            if not _feed_snapshot(report.snapshot, reader, chunk, now_ms):
                report.error = report.snapshot.error
                return report
            if not reader.finished:
                continue
            chunk = reader.surplus
            check = _CommandsCheck(reader.offset)
            report.snapshot.size = reader.offset
            reader = None
        if not check.feed(chunk):
            break
    if reader is not None:
        report.error = "the snapshot at its beginning is cut short"
        return report
    report.valid_until = check.valid_until
    report.commands = check.commands
    report.error = check.error
    report.in_transaction = check.transaction_began is not None
    return report


class _CommandsCheck:
    """Parses commands and tracks the end of the last one that a server would load."""

    def __init__(self, offset: int) -> None:
        self._reader = AofReader(offset)
        self.fed = 0
        self.commands = 0
        self.error = ""
        self.transaction_began: int | None = None
        """The offset of a MULTI that has no EXEC yet. Loading would drop everything from there."""
        self._previous_end = offset

    def feed(self, chunk: bytes) -> bool:
        """Parse the next chunk. Returns False if it is invalid."""
        self.fed += len(chunk)
        try:
            commands = self._reader.feed(chunk)
        except AofError as error:
            self.error = f"{error} at offset {error.offset}"
            commands = error.commands
        for argv, end in commands:
            self._count(argv, end)
        return not self.error

    def _count(self, argv: list[bytes], end: int) -> None:
        name = argv[0].lower()
        if name == b"multi" and self.transaction_began is None:
            self.transaction_began = self._previous_end
        elif name == b"exec":
            self.transaction_began = None
        self.commands += 1
        self._previous_end = end

    @property
    def valid_until(self) -> int:
        return self._reader.offset if self.transaction_began is None else self.transaction_began


def _text(data: bytes) -> str:
    return data.decode("utf-8", "backslashreplace")


def is_aof(path: Path) -> bool:
    """Whether the name is that of a manifest, or of an AOF in a single file."""
    return path.suffix in (".manifest", ".aof")


def aof_files(aof: Path) -> tuple[Path, ...]:
    """Return the files with an AOF's data in order. Raises CliError or OSError."""
    return files_of_manifest(aof) if aof.suffix == ".manifest" else (aof,)


def read_source_header(path: Path) -> Mapping[bytes, bytes]:
    """Return the header of a snapshot, or of the one that begins an AOF. Raises OSError."""
    for first in aof_files(path)[:1] if is_aof(path) else (path,):
        with first.open("rb") as file:
            if file.read(max(map(len, SIGNATURES))).startswith(SIGNATURES):
                return read_header(first)
    return {}


def is_aof_base(snapshot: Path) -> bool:
    """Whether a snapshot was written as the beginning of an AOF. False if it is damaged."""
    try:
        header = read_source_header(snapshot)
    except RdbError:
        return False
    return b"1" in (header.get(b"aof-base"), header.get(b"aof-preamble"))


def files_of_manifest(path: Path) -> tuple[Path, ...]:
    """Return the files in a manifest in order, base first. Raises CliError or OSError."""
    try:
        manifest = parse_manifest(path.read_bytes())
    except ManifestError as error:
        raise CliError(f"the manifest {path} makes no sense at line {error.line}: {error}") from None
    return tuple(path.parent / file.name for file in manifest.files)


def describe_snapshot(report: SnapshotReport) -> dict[str, Json]:
    return {
        "size": report.size,
        "whole_until": report.offset,
        "version": report.version,
        "keys": report.keys,
        "types": dict(report.types),
        "expires": report.expires,
        "expired": report.expired,
        "functions": report.functions,
        "auxiliary": report.auxiliary,
    }


def unix_ms() -> int:
    return time.time_ns() // 1_000_000
