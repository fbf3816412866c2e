"""The grammar of HyperLogLog commands."""

from __future__ import annotations

from tests.differential.grammar import (
    ODD_NUMBERS,
    Part,
    concat,
    integers,
    joined,
    one_of,
    pick,
    several,
    texts,
)

SKETCHES = pick("h1", "h2", "h3", "text")
ELEMENTS = one_of(integers(0, 300), integers(0, 1 << 60), texts(5), pick(*ODD_NUMBERS))
COUNT_BYTES = pick(bytes(8), bytes(7) + b"\x80", b"\x05" + bytes(7))
HEADER = joined(
    pick(b"HYLL", b"HYLL", b"HYLL", b"HELL"),
    pick(bytes(4), b"\1\0\0\0", b"\1\0\0\0", b"\2\0\0\0"),
    COUNT_BYTES,
)
DAMAGED = pick("d1", "d2")
"""PFADD never uses these keys, because Redis would read past the end of a truncated value."""
CORRUPT = joined(HEADER, texts(8))

COMMANDS: list[Part] = [
    concat("PFADD", SKETCHES, several(ELEMENTS, 15)),
    concat("PFADD", SKETCHES, several(ELEMENTS, 3)),
    concat("PFCOUNT", several(SKETCHES, 3, 1)),
    concat("PFMERGE", SKETCHES, several(SKETCHES, 3)),
    concat("PFDEBUG", pick("ENCODING", "decode", "TODENSE", "what"), SKETCHES),
    concat("PFDEBUG", "GETREG", SKETCHES),
    concat("GET", SKETCHES),
    concat("SET", DAMAGED, CORRUPT),
    concat("PFCOUNT", several(DAMAGED, 2, 1)),
    concat("PFMERGE", SKETCHES, DAMAGED),
    concat("PFMERGE", DAMAGED, SKETCHES),
    concat("DEL", DAMAGED),
    concat("SET", "text", "HYLL"),
    concat("DEL", SKETCHES),
]
