"""Compiled code must return to the interpreter now and then, or the heartbeat thread cannot run."""

import sys

import pytest

from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.structures.long_calls import BATCH_SIZE
from shoal.node.dataset.types.sets import SetValue
from shoal.node.implementation import IS_COMPILED

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")


def database_of(keys):
    database = Keyspace(1).databases[0]
    database.set_strings(keys, keys)
    return database


def python_calls_in_scan(build, size: int) -> int:
    table, events = build([b"{tag}%d" % number for number in range(size)]), []
    sys.setprofile(lambda frame, event, argument: events.append(event))
    try:
        cursor, found = table.scan(0, sys.maxsize)
    finally:
        sys.setprofile(None)
    assert (cursor, len(found), len(set(found))) == (0, size, size)
    return events.count("call")


@pytest.mark.parametrize("build", [SetValue.of, database_of])
def test_a_scan_with_a_huge_count_runs_in_batches(build):
    assert python_calls_in_scan(build, 3 * BATCH_SIZE) >= python_calls_in_scan(build, 1000) + 2


def test_a_large_reply_of_short_arrays_is_left_to_python():
    from shoal.node.resp.native.replies import encode_common

    assert encode_common([[b"x" * 1000] * 200] * 200, 2) is None
