"""What Redis 8.6 added to files and to the replication stream."""

from __future__ import annotations

from base64 import b64decode
from math import isnan

import pytest

from shoal.node.persistence.module_encoding import encode_id
from shoal.node.resp.writer import encode_commands
from shoal.type_kit.nodes import Node
from tests.differential.executor import to_argv

SNAPSHOT = b64decode("""
UkVESVMwMDE0+glyZWRpcy12ZXIFOC44LjD6CnJlZGlzLWJpdHPAQPoFY3RpbWXC18Uva/oIdXNlZC1tZW3CyAgRAPoIYW9mLWJh
c2XAAP4A+wMAAAVwbGFpbgRrZXB0BwNzdW2BTSDB+TYPEAkFA3N1bQIAAjACAgIABAAAAAAAAABAAgECAQIBBQNyYXcCAAQAAAAA
AAAAAAIAAgACAQIwAgECAAKBQAAAAAAAAAACAAIAAgACgUAAAAAAAAAAAiACIAXDCTABAADgIwABAAAABwNyYXeBTSDB+TYPEAkF
A3JhdwIAAjACAgIMBAAAAAAAABBAAgMCAQIAAgAEAAAAAAAAAAACAAIBBQNzdW0CCgIAAgMCCgIBBAAAAAAAABxAAgECMAIDAisC
gUAAAAAAAAAAAgECDAIBAoFAEAAAAAAAAAILAjMFww4wBqkZsPsKBgDgHgABAAAA/9FhIck7hgIW
""")
"""Saved by Redis 8.8.0: "raw" has 2, 3 and 4 at the times 1, 11 and 12, and a rule `sum 10` to "sum"."""


def replayed(*commands):
    node = Node(1)
    node.load_aof(encode_commands(list(map(to_argv, commands))))
    return node


def with_rules(samples, *names):
    commands = [("TS.CREATE", "raw")]
    for name in names:
        commands += [("TS.CREATE", name), ("TS.CREATERULE", "raw", name, "AGGREGATION", name, 10)]
    return replayed(*commands, *(("TS.ADD", "raw", *sample) for sample in samples.items()))


def samples(node, key, *options):
    found = node("TS.RANGE", key, "-", "+", *options)
    return {time: None if isnan(value) else value for time, value in found}


GAPS = {1: "nan", 11: 2, 12: "NaN", 13: 4, 21: "nan", 31: "nan", 32: 6, 41: "-nan"}
AGGREGATES = {
    "avg": {10: 3, 30: 6},
    "last": {10: 4, 30: 6},
    "count": {10: 2, 30: 1},
    "twa": {10: 3, 30: 6},
    "countnan": {0: 1, 10: 1, 20: 1, 30: 1, 40: 1},
    "countall": {0: 1, 10: 3, 20: 1, 30: 2, 40: 1},
}


def test_a_file_of_redis_8_8_loads_with_its_open_bucket():
    node = Node(1)
    node.load_snapshot(SNAPSHOT)
    node("TS.ADD", "raw", 21, 1)
    assert samples(node, "sum") == {0: 2, 10: 7}


@pytest.mark.parametrize("name", AGGREGATES)
def test_nan_from_a_primary_is_kept_and_only_two_aggregators_take_it(name):
    node = with_rules(GAPS, name)
    assert samples(node, "raw") == dict.fromkeys(GAPS) | {11: 2, 13: 4, 32: 6}
    assert samples(node, "raw", "AGGREGATION", name, 10) == samples(node, name, "LATEST") == AGGREGATES[name]
    assert list(samples(node, "raw", "AGGREGATION", name, 10, "EMPTY")) == [0, 10, 20, 30, 40]


def test_a_weighted_average_passes_over_nan():
    node = with_rules({0: 0, 5: 5, 7: "nan", 11: "nan", 15: 15, 20: 20}, "twa")
    assert samples(node, "twa")[10] == 15
    assert node("TS.RANGE", "raw", 10, 20, "AGGREGATION", "twa", 10)[0] == [10, 15]


@pytest.mark.parametrize(("name", "version"), [("avg", 8), ("countnan", 9), ("countall", 9)])
def test_a_series_is_saved_in_the_oldest_version_that_can_hold_it(name, version):
    node = with_rules(GAPS, name)
    payload = node("DUMP", "raw")
    assert payload[1:].startswith(encode_id("TSDB-TYPE", version))
    node("RESTORE", "raw", 0, payload, "REPLACE")
    node("TS.ADD", "raw", 50, 1)
    assert samples(node, name) == AGGREGATES[name]


def test_the_command_that_cluster_scripts_send_is_accepted():
    assert Node(1)("timeseries.REFRESHCLUSTER") == b"OK"
