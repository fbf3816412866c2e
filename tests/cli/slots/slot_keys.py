"""Writes keys to chosen slots, and reads them back."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count

from shoal.cluster.slots import key_slot
from tests.cli.conftest import client


def keys_in_slots(slots: range, each: int) -> list[str]:
    """`each` keys for each slot of a range, made by hash tags."""
    tags: dict[int, str] = {}
    for number in count():
        if (tag_slot := key_slot(b"%d" % number)) in slots:
            tags.setdefault(tag_slot, str(number))
        if len(tags) == len(slots):
            return [f"{{{tags[slot]}}}{index}" for slot in slots for index in range(each)]
    raise AssertionError("unreachable")


def fill(address: str, keys: Sequence[str], size: int = 10) -> None:
    with client(address) as connection, connection.pipeline(transaction=False) as pipeline:
        for key in keys:
            pipeline.set(key, key * size)
        pipeline.execute()


def read(address: str, keys: Sequence[str], size: int = 10) -> bool:
    """Whether the node has all keys with their values."""
    with client(address) as connection, connection.pipeline(transaction=False) as pipeline:
        for key in keys:
            pipeline.get(key)
        return bool(pipeline.execute() == [key * size for key in keys])
