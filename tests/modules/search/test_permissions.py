"""A command on an index needs the permission for all keys that the index can have."""

from __future__ import annotations

from itertools import product

import pytest

from shoal.node.dataset.algorithms.glob import glob_match
from shoal.node.server.acl.permissions import permits_all
from tests.modules.search.support import Searcher

VECTOR = "v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2"
READS = [
    "FT.SEARCH orders *",
    "FT.SEARCH live *",
    "FT.AGGREGATE orders * GROUPBY 0 REDUCE COUNT 0",
    "FT.HYBRID orders SEARCH paid VSIM @v $v PARAMS 2 v x",
    "FT.PROFILE orders SEARCH QUERY *",
    "FT.PROFILE orders AGGREGATE QUERY *",
    "FT.CURSOR READ orders 1",
    "FT.CURSOR DEL orders 1",
    "FT.EXPLAIN orders paid",
    "FT.EXPLAINCLI orders paid",
    "FT.INFO orders",
    "FT.TAGVALS orders kind",
    "FT.SPELLCHECK orders pai",
    "FT.SYNDUMP orders",
    "FT.GET orders mine:1",
    "FT.MGET orders mine:1",
    "FT._DEFINITIONS",
]
WRITES = [
    "FT.CREATE new PREFIX 2 mine: order: SCHEMA note TEXT",
    "FT.CREATE new PREFIX 1 order: TEMPORARY 1 SCHEMA note TEXT",
    "FT._CREATEIFNX new PREFIX 1 order: SCHEMA note TEXT",
    "FT.CREATE live PREFIX 1 mine: SCHEMA note TEXT",  # it would hide the alias
    "FT._RESTORE orders PREFIX 1 mine: SCHEMA note TEXT",
    "FT.ALTER orders SCHEMA ADD n NUMERIC",
    "FT._ALTERIFNX orders SCHEMA ADD n NUMERIC",
    "FT.SYNUPDATE orders group paid open",
    "FT.ALIASADD new orders",
    "FT._ALIASADDIFNX new orders",
    "FT.ALIASADD orders mine",
    "FT.ALIASUPDATE live mine",
    "FT.ALIASDEL live",
    "FT._ALIASDELIFX live",
    "FT.DROPINDEX orders",
    "FT.DROPINDEX live DD",
    "FT._DROPINDEXIFX orders",
    "FT.DROP orders",
    "FT._DROPIFX orders KEEPDOCS",
    "FT.ADD orders mine:2 0.5 FIELDS note open",
    "FT.DEL orders mine:1",
]


def logged_in(rules):
    node = Searcher()
    node.run(f"FT.CREATE orders PREFIX 2 order: return: SCHEMA note TEXT kind TAG {VECTOR}")
    node.run("FT.CREATE mine PREFIX 1 mine: SCHEMA note TEXT")
    node.run("FT.ALIASADD live orders")
    node.run("HSET order:1 note paid kind new v x")
    node.run(f"ACL SETUSER tenant on nopass +@all ~mine:* {rules}")
    node.run("AUTH tenant any")
    return node


def contents(node):
    node.run("AUTH default any")
    return node("FT._DEFINITIONS"), node("KEYS", "*")


@pytest.mark.parametrize(
    ("rules", "lines"),
    [
        ("", READS + WRITES),
        ("~order:1* ~return:*", READS + WRITES),
        ("%W~order:* %W~return:*", READS + WRITES),
        ("~order:*", READS),
        ("%R~*", WRITES),
    ],
)
def test_a_user_who_lacks_some_keys_is_refused_and_changes_nothing(rules, lines):
    node = logged_in(rules)
    for line in lines:
        with pytest.raises(AssertionError, match="NOPERM"):
            node.run(line)
    assert contents(node) == contents(logged_in(rules))


def test_reading_needs_only_the_permission_to_read():
    node = logged_in("%R~order* (%R~return:* +@search)")
    for line in READS:
        if "CURSOR" not in line:
            node.run(line)
    assert node.keys("paid", index="live") == ["order:1"]


@pytest.mark.parametrize("line", WRITES)
def test_a_user_with_all_keys_of_the_index_may_change_it(line):
    node = logged_in("~order:* ~return:*")
    assert node.run(line) in (b"OK", 0)


def test_transactions_and_scripts_are_checked_and_the_log_names_the_prefix():
    node = logged_in("")
    with pytest.raises(AssertionError, match="NOPERM"):
        node.run("EVAL \"return redis.call('FT.DROPINDEX', 'orders')\" 0")
    node.run("MULTI")
    node.run("FT.DROPINDEX orders")
    assert "NOPERM" in str(node("EXEC"))
    assert {(each[b"reason"], each[b"object"]) for each in node("ACL", "LOG")} == {(b"key", b"order:*")}
    assert contents(node) == contents(logged_in(""))


@pytest.mark.slow
def test_a_pattern_that_permits_a_prefix_matches_all_keys_with_it():
    def texts(letters, longest):
        return [bytes(each) for size in range(longest + 1) for each in product(letters, repeat=size)]

    for pattern, prefix in product(texts(rb"a[]-^\*", 4), texts(b"a*]", 2)):
        if permits_all([pattern + b"*"], [prefix]):
            assert glob_match(pattern + b"*", prefix + b"zz"), (pattern, prefix)
    assert permits_all([rb"app\[[0-9]\]:*"], [b"app[1]:doc:"])
