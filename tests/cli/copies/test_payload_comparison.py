"""Comparing a module's value on two nodes."""

from __future__ import annotations

import pytest

from shoal.cli.migration.value_comparison import compare_values
from shoal.node.persistence.lzf import COMPRESSED_ZEROS, ZEROS, compress_part
from shoal.node.persistence.module_encoding import encode_id
from shoal.node.persistence.rdb_primitives import compressed_head, encode_string, seal


class Holder:
    """A node whose value is a string and a number."""

    address = "holder"

    def __init__(self, string, number=1):
        payload = seal(b"\7%b\5%b\2%c\0" % (encode_id("MBbloom--", 4), string, number))
        self._replies = {"TYPE": b"MBbloom--", "PTTL": -1, "EXISTS": 1, "DUMP": payload}

    def accept_large_replies(self):
        pass

    async def call_many(self, commands, **_):
        return [self._replies.get(name) for name, *_ in commands]


def compressed(packed):
    return compressed_head(len(packed), len(ZEROS)) + packed


@pytest.mark.parametrize(
    ("other", "is_equal"),
    [
        (Holder(encode_string(ZEROS)), True),
        (Holder(compressed(compress_part(ZEROS))), True),
        (Holder(compressed(compress_part(ZEROS[1:] + b"x"))), False),
        (Holder(encode_string(ZEROS), number=2), False),
        (Holder(compressed(COMPRESSED_ZEROS[:-1])), False),
        (Holder(encode_string(ZEROS)[:100]), False),
    ],
    ids=["uncompressed", "another compressor", "another string", "another number", "damaged", "cut short"],
)
async def test_only_the_compression_may_differ(other, is_equal):
    assert await compare_values(Holder(compressed(COMPRESSED_ZEROS)), other, [b"a"]) == {b"a": is_equal}
