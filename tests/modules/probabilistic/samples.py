"""A value of each type, and commands that change and read it."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from tests.modules.harness import Command


class Sample(NamedTuple):
    type_name: str
    create: Callable[..., Command]
    """Takes a key and a size."""
    write: Callable[..., Command]
    """Takes a key and numbers."""
    read: Callable[..., Command]
    info: str


def _with_amounts(numbers):
    return [word for number in numbers for word in (number, number % 7 + 1)]


ASKED = range(-20, 200)
SAMPLES = {
    "bloom": Sample(
        "MBbloom--",
        lambda key, size: ("BF.RESERVE", key, 0.05, size),
        lambda key, numbers: ("BF.MADD", key, *numbers),
        lambda key: ("BF.MEXISTS", key, *ASKED),
        "BF.INFO",
    ),
    "cuckoo": Sample(
        "MBbloomCF",
        lambda key, size: ("CF.RESERVE", key, size, "BUCKETSIZE", 3, "EXPANSION", 2),
        lambda key, numbers: ("CF.INSERT", key, "ITEMS", *numbers),
        lambda key: ("CF.MEXISTS", key, *ASKED),
        "CF.INFO",
    ),
    "cms": Sample(
        "CMSk-TYPE",
        lambda key, size: ("CMS.INITBYDIM", key, size // 12 + 3, 3),
        lambda key, numbers: ("CMS.INCRBY", key, *_with_amounts(numbers)),
        lambda key: ("CMS.QUERY", key, *ASKED),
        "CMS.INFO",
    ),
    "topk": Sample(
        "TopK-TYPE",
        lambda key, size, decay=0.9: ("TOPK.RESERVE", key, min(size, 1100), size // 24 + 3, 3, decay),
        lambda key, numbers: ("TOPK.INCRBY", key, *_with_amounts(numbers)),
        lambda key: ("TOPK.LIST", key, "WITHCOUNT"),
        "TOPK.INFO",
    ),
    "tdigest": Sample(
        "TDIS-TYPE",
        lambda key, size: ("TDIGEST.CREATE", key, "COMPRESSION", min(size, 200)),
        lambda key, numbers: ("TDIGEST.ADD", key, *(number * 37 % 101 / 4 for number in numbers)),
        lambda key: ("TDIGEST.QUANTILE", key, *(step / 16 for step in range(17))),
        "TDIGEST.INFO",
    ),
}
"""By ACL category."""

SMALL, LARGE = 10, 280_000
"""Sizes. A large value has many pages, and is saved in steps."""
