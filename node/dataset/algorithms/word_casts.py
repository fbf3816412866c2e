"""Little-endian numbers of eight bytes. The compiled loops use `native/word_casts.pxd` instead."""

from __future__ import annotations


def load(data: bytearray, at: int) -> int:
    return int.from_bytes(data[at : at + 8], "little")


def store(data: bytearray, at: int, word: int) -> None:
    data[at : at + 8] = word.to_bytes(8, "little")
