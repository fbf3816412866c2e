"""Writes and reads the instructions of LZF (see `lzf.py`). The compiled version is `native/lzf_codec.pyx`.

A search for all repetitions would take 100 ns per byte in Python, fifty times the cost of writing the byte.
So this version compresses only long runs of zeros, which the methods of `bytes` find quickly. That keeps
sparse filters and bitmaps small.
"""

from __future__ import annotations

import re

from shoal.node.persistence.errors import RdbError

MIN_COMPRESSED_BYTES = 256
"""Shorter strings are never compressed."""

_RUN = bytes(64)
"""The shortest run that is worth an iteration of a loop in Python."""
_PART_BYTES = 64 * 1024
"""Other threads run only between calls into C, so no call searches more."""
_EMPTY_PART = bytes(_PART_BYTES)
_MAX_LITERAL_BYTES = 32
_MAX_COPY_BYTES = 264
_MIN_LONG_COPY_BYTES = 9
"""A copy of at least this length starts with 0xE0 or more, and has an extra byte for its length."""
_FULL_LITERAL = b"\x1f"
"""The first byte of the longest literal."""
_FULL_REPEAT = b"\xe0\xff\0"
"""The longest copy of the previous byte."""

_ZEROS = re.compile(rb"\0*")
_LITERAL_CONTENTS = re.compile(rb".{1,32}", re.DOTALL)
_FULL_LITERALS = re.compile(rb"(?:\x1f.{32})*", re.DOTALL)
_FULL_REPEATS = re.compile(rb"(?:\xe0\xff\0)*")


def compress(data: bytes | bytearray, max_size: int) -> bytes | None:
    """Compress to at most `max_size` bytes. Returns None if that fails, or is not worth the time."""
    if 0 not in data or not _is_sparse(data):
        return None
    parts = (data[at : at + _PART_BYTES] for at in range(0, len(data), _PART_BYTES))
    packed = b"".join(map(compress_part, parts))
    return packed if len(packed) <= max_size else None


def _is_sparse(data: bytes | bytearray) -> bool:
    """Whether long runs of zeros make up half of the data."""
    if len(data) <= _PART_BYTES:
        return 2 * len(_RUN) * data.count(_RUN) >= len(data)
    zeros = 0
    for at in range(0, len(data), _PART_BYTES):
        if 2 * max(zeros, at - zeros) > len(data):  # the rest cannot change the answer
            break
        is_empty = data.startswith(_EMPTY_PART, at)
        zeros += _PART_BYTES if is_empty else len(_RUN) * data.count(_RUN, at, at + _PART_BYTES)
    return 2 * zeros >= len(data)


def compress_part(data: bytes | bytearray) -> bytes:
    """Compress a part of a string, even if it grows. The results can be joined."""
    parts: list[bytes] = []
    done = 0
    is_empty = data == _EMPTY_PART
    while (start := data.find(_RUN, done) + 1) > 0:  # the first zero is a literal, and the others repeat it
        end = len(data) if is_empty else _end_of(_ZEROS, data, start)
        full, rest = divmod(end - start, _MAX_COPY_BYTES)
        parts += _literals(data[done:start]), _FULL_REPEAT * full
        if rest < _MIN_LONG_COPY_BYTES:
            done = end - rest  # these few zeros join the next literal
        else:
            parts.append(b"\xe0%c\0" % (rest - _MIN_LONG_COPY_BYTES))  # repeat the previous byte `rest` times
            done = end
    if done < len(data):
        parts.append(_literals(data[done:]))
    return b"".join(parts)


def _literals(text: bytes | bytearray) -> bytes:
    """Encode `text` uncompressed: in pieces of up to 32 bytes, each after its length minus 1."""
    if len(text) <= _MAX_LITERAL_BYTES:
        return (len(text) - 1).to_bytes() + text
    *full, last = _LITERAL_CONTENTS.findall(text)
    return b"%b%b%c%b" % (_FULL_LITERAL, _FULL_LITERAL.join(full), len(last) - 1, last)


def expand(data: bytes, window: bytes) -> tuple[bytes, int]:
    """Return the output of all whole instructions, and where they end. `window` is the output before them."""
    out = bytearray(window)
    at = 0
    end = len(data)
    while at < end:
        control = data[at]
        if control < 32:  # a literal of `control + 1` bytes
            if (following := at + control + 2) > end:
                break
            if control == 31 and following < end and data[following] == 31:
                # Take a series of full literals at once, and delete their control bytes.
                following = _end_of(_FULL_LITERALS, data, at)
                literals = bytearray(data[at:following])
                del literals[:: 1 + _MAX_LITERAL_BYTES]
                out += literals
            else:
                out += data[at + 1 : following]
            at = following
            continue
        # A back reference.
        if (following := at + (2 if control < 0xE0 else 3)) > end:
            break
        length = (control >> 5) + 2 if control < 0xE0 else data[at + 1] + _MIN_LONG_COPY_BYTES
        distance = ((control & 31) << 8) + data[following - 1] + 1
        if (start := len(out) - distance) < 0:
            raise RdbError("compressed string copies from before its beginning")
        if length <= distance:
            out += out[start : start + length]
        elif distance > 1:  # it overlaps its own output, so a pattern repeats
            out += (out[start:] * (length // distance + 1))[:length]
        else:  # the last byte repeats
            if length == _MAX_COPY_BYTES:  # take a series of these instructions at once
                following = _end_of(_FULL_REPEATS, data, at)
                length *= (following - at) // len(_FULL_REPEAT)
            out += out[start:] * length
        at = following
    del out[: len(window)]
    return bytes(out), at


def _end_of(run: re.Pattern[bytes], data: bytes | bytearray, start: int) -> int:
    """Return where the repetitions of a pattern that begin at `start` end."""
    found = run.match(data, start)
    assert found is not None, "a run may be empty"
    return found.end()
