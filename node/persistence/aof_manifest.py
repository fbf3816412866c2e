"""The AOF manifest: the files that make up the AOF, in loading order.

An AOF is one base (the dataset at the last rewrite) plus the increments written since. A rewrite marks the
files that it replaces as history, to be deleted later. The manifest is replaced atomically, so exactly one
set of files is valid at any time.

Source: the multi-part AOF of Redis 7.0, one line per file: `file <name> seq <n> type <b|h|i>`.
"""

from __future__ import annotations

from dataclasses import replace
from enum import Enum

from shoal.node.dataset.algorithms.numbers import parse_integer
from shoal.node.resp.inline import UnbalancedQuotes, split_words
from shoal.support.lazy_dataclasses import dataclass

MAX_LINE_BYTES = 1024
_NEEDS_QUOTES = frozenset(b" \"'\\\t\r\n")


class ManifestError(Exception):
    """The manifest is invalid. `line` is 0 if the error is not about one line."""

    def __init__(self, reason: str, line: int = 0, text: str = "") -> None:
        super().__init__(reason)
        self.line = line
        self.text = text


class FileKind(Enum):
    """The role of a file in the AOF. The values are the letters in the manifest."""

    BASE = "b"
    HISTORY = "h"
    INCREMENT = "i"


@dataclass(frozen=True, slots=True)
class ManifestEntry:
    """One line of the manifest."""

    name: str
    sequence: int
    kind: FileKind


@dataclass(frozen=True, slots=True)
class Manifest:
    """An immutable set of files. Each step of a rewrite derives a new manifest."""

    base: ManifestEntry | None = None
    increments: tuple[ManifestEntry, ...] = ()
    history: tuple[ManifestEntry, ...] = ()
    last_base: int = 0
    """The highest sequence number used for a base. `last_increment` is the same for increments."""
    last_increment: int = 0

    @property
    def is_empty(self) -> bool:
        return self.base is None and not self.increments

    @property
    def files(self) -> tuple[ManifestEntry, ...]:
        """The files to load, in order."""
        return (() if self.base is None else (self.base,)) + self.increments

    def with_increment(self, filename: str) -> Manifest:
        """Append a new increment. Its name is none of those in the history, which are to be deleted."""
        replaced = [file.sequence for file in self.history if file.name.endswith(".incr.aof")]
        number = max([self.last_increment, *replaced]) + 1
        added = ManifestEntry(f"{filename}.{number}.incr.aof", number, FileKind.INCREMENT)
        return replace(self, increments=(*self.increments, added), last_increment=number)

    def next_base(self, filename: str, suffix: str) -> ManifestEntry:
        """Return the entry for the base that the next rewrite writes. `suffix` is `rdb` or `aof`."""
        number = self.last_base + 1
        return ManifestEntry(f"{filename}.{number}.base.{suffix}", number, FileKind.BASE)

    def with_base(self, base: ManifestEntry) -> Manifest:
        """Replace the base, and mark the old one as history."""
        history = _as_history(self.base) + self.history
        return replace(self, base=base, history=history, last_base=base.sequence)

    def adopting(self, name: str) -> Manifest:
        """Use a single-file AOF from before Redis 7.0 as the base."""
        return replace(self, base=ManifestEntry(name, 1, FileKind.BASE), last_base=1)

    def with_rewritten(self, count: int) -> Manifest:
        """Mark the first `count` increments as history, because the base now includes them."""
        replaced = self.increments[:count]
        history = sum((_as_history(file) for file in reversed(replaced)), ())
        return replace(self, increments=self.increments[count:], history=history + self.history)

    def without_history(self) -> Manifest:
        return replace(self, history=())

    def format(self) -> bytes:
        """Return the file's contents: base, history, increments."""
        lines = [_line(file) for file in (*_optional(self.base), *self.history, *self.increments)]
        return "".join(lines).encode("utf-8", "surrogateescape")


def _optional(file: ManifestEntry | None) -> tuple[ManifestEntry, ...]:
    return () if file is None else (file,)


def _as_history(file: ManifestEntry | None) -> tuple[ManifestEntry, ...]:
    return tuple(replace(one, kind=FileKind.HISTORY) for one in _optional(file))


def _line(file: ManifestEntry) -> str:
    return f"file {_quote(file.name)} seq {file.sequence} type {file.kind.value}\n"


def _quote(name: str) -> str:
    """Quote a name if it would not parse as one token."""
    data = name.encode("utf-8", "surrogateescape")
    if all(0x20 < byte < 0x7F and byte not in _NEEDS_QUOTES for byte in data):  # printable ASCII
        return name
    escaped = (
        _ESCAPES.get(byte) or (chr(byte) if 0x20 <= byte < 0x7F else f"\\x{byte:02x}") for byte in data
    )
    return f'"{"".join(escaped)}"'


_ESCAPES = dict(zip(b'"\\\n\r\t\a\b', ('\\"', "\\\\", "\\n", "\\r", "\\t", "\\a", "\\b"), strict=True))


def parse_manifest(data: bytes) -> Manifest:
    """Parse a manifest. Unknown fields are ignored, since later versions may add some."""
    if not data:
        raise ManifestError("Found an empty AOF manifest")
    manifest = Manifest()
    for number, raw in enumerate(data.splitlines(keepends=True), 1):
        if raw.startswith(b"#"):
            continue
        text = raw.strip().decode("utf-8", "surrogateescape")
        try:
            if not raw.endswith(b"\n") or len(raw) > MAX_LINE_BYTES:
                raise ManifestError("The AOF manifest file contains too long line")
            manifest = _with(manifest, _parse_line(raw.strip(b" \t\r\n")))
        except ManifestError as error:
            raise ManifestError(str(error), number, text) from None
    return manifest


def _with(manifest: Manifest, file: ManifestEntry) -> Manifest:
    """Return `manifest` with one more parsed line. Raises ManifestError if it conflicts with earlier ones."""
    if file.kind is FileKind.HISTORY:
        return replace(manifest, history=(*manifest.history, file))
    if file.kind is FileKind.BASE:
        if manifest.base is not None:
            raise ManifestError("Found duplicate base file information")
        return replace(manifest, base=file, last_base=file.sequence)
    if file.sequence <= manifest.last_increment:
        raise ManifestError("Found a non-monotonic sequence number")
    increments = (*manifest.increments, file)
    return replace(manifest, increments=increments, last_increment=file.sequence)


def _parse_line(line: bytes) -> ManifestEntry:
    """Parse the pairs of key and value in one line. Raises ManifestError."""
    try:
        words = split_words(line)
    except UnbalancedQuotes:
        words = []
    if len(words) < 6 or len(words) % 2:
        raise ManifestError("Invalid AOF manifest file format")
    fields = {key.lower(): value for key, value in zip(words[::2], words[1::2], strict=True)}
    name = fields.get(b"file", b"").decode("utf-8", "surrogateescape")
    sequence = parse_integer(fields.get(b"seq", b""))
    kind = fields.get(b"type", b"")[:1].decode("latin-1")
    if "/" in name or "\\" in name:
        raise ManifestError("File can't be a path, just a filename")
    if not name or not sequence or not kind:
        raise ManifestError("Invalid AOF manifest file format")
    if kind not in _KINDS:
        raise ManifestError("Unknown AOF file type")
    return ManifestEntry(name, sequence, _KINDS[kind])


_KINDS = {kind.value: kind for kind in FileKind}
