"""When a key is on both ends of a half-moved slot, `shoal fix` drops a copy only if it is equal."""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from shoal.cli.network.replies import Limits
from shoal.cli.values import whole_values
from tests.cli.conftest import SHOAL_SERVER, Nodes, ask, node_id, shoal
from tests.cli.twins import FIRST_SLOT, tag
from tests.support.peers import STACK88_SERVER, needs

pytestmark = pytest.mark.processes

FAR_MS = 4_000_000_000_000
CORE = {
    "string": "SET @ {number}",
    "list": "RPUSH @ a {number}",
    "set": "SADD @ a {number}",
    "zset": "ZADD @ {number} a",
    "hash": "HSET @ a {number}",
    "fields": "HSET @ a 1; HPEXPIREAT @ {number} FIELDS 1 a",
    "stream": "XADD @ 1-1 f v; XGROUP CREATE @ {number} 0",
    "array": "ARSET @ 1 a; ARSEEK @ {number}",
}
MODULES = {
    "json": "JSON.SET @ $ {number}",
    "series": "TS.ADD @ 1 {number}",
    "bloom": "BF.ADD @ {number}",
    "cuckoo": "CF.ADD @ {number}",
    "sketch": "CMS.INITBYDIM @ 20 2; CMS.INCRBY @ {number} 1",
    "digest": "TDIGEST.CREATE @; TDIGEST.ADD @ {number}",
    "top": "TOPK.RESERVE @ 2; TOPK.ADD @ {number}",
    "vectors": "VADD @ VALUES 2 1 2 {number}",
}


@pytest.fixture(
    params=[
        pytest.param(SHOAL_SERVER, id="shoal"),
        pytest.param(STACK88_SERVER, id="redis", marks=needs(STACK88_SERVER)),
    ]
)
def ends(request, tmp_path):
    """The owner of `FIRST_SLOT`, and another primary. Both allow DEBUG."""
    with ExitStack() as stack:
        cluster = Nodes(request.param, tmp_path, stack).start(3)
        assert shoal("create", *cluster, "--yes").status == 0
        yield cluster[:2]


def key_of(name: str) -> str:
    return tag(FIRST_SLOT) + name


def write(address: str, scripts: dict[str, str], number: int = FAR_MS) -> None:
    for name, script in scripts.items():
        for command in script.format(number=number).split("; "):
            ask(address, *(key_of(name) if word == "@" else word for word in command.split()))


def leave_two_copies(ends: list[str], hidden: dict[str, str], visible: dict[str, str], number: int) -> None:
    """Move the `hidden` values to the target, and write the `visible` ones with `number` on the owner."""
    source, target = ends
    write(source, hidden)
    ask(target, "CLUSTER", "SETSLOT", FIRST_SLOT, "IMPORTING", node_id(source))
    ask(source, "MIGRATE", *target.split(":"), "", 0, 60_000, "KEYS", *map(key_of, hidden))
    write(source, visible, number)


def fix(ends: list[str], *options: str) -> dict[str, str]:
    """Repair the slot, and return the new name of each second value, by the name of its script."""
    fixed = shoal("fix", ends[0], "--yes", "--force", "--json", *options)
    assert fixed.status == 0, fixed
    conflicts = fixed.document["conflicts"]
    return {each["key"].removeprefix(tag(FIRST_SLOT)): each["saved_as"] for each in conflicts}


def count_keys(ends: list[str]) -> int:
    return sum(ask(address, "DBSIZE") for address in ends)


def test_different_values_of_each_type_are_both_kept(ends):
    scripts = CORE | MODULES
    leave_two_copies(ends, scripts, scripts, FAR_MS + 1000)
    assert fix(ends).keys() == scripts.keys()
    assert count_keys(ends) == 2 * len(scripts)


@needs(STACK88_SERVER)
@pytest.mark.parametrize("ends", [STACK88_SERVER], ids=["redis"], indirect=True)
def test_a_value_that_its_module_cannot_copy_is_kept_with_its_expiry(ends):
    source, target = ends
    hidden = {"lasting": "BF.ADD @ old", "expiring": "BF.ADD @ old; EXPIRE @ 9000"}
    leave_two_copies(ends, hidden, dict.fromkeys(hidden, "BF.ADD @ new"), 0)
    ask(source, "CLUSTER", "SETSLOT", FIRST_SLOT, "MIGRATING", node_id(target))
    saved = fix(ends)
    assert [ask(target, "BF.EXISTS", saved[name], "old") for name in hidden] == [1, 1]
    assert [ask(target, "BF.EXISTS", key_of(name), "new") for name in hidden] == [1, 1]
    assert ask(target, "TTL", saved["lasting"]) == -1
    assert 8000 < ask(target, "TTL", saved["expiring"]) <= 9000


@pytest.mark.parametrize(("number", "differing"), [(FAR_MS, set()), (FAR_MS + 1000, set(CORE))])
def test_long_values_are_compared_in_chunks(ends, monkeypatch, number, differing):
    for kind, reader in whole_values._READERS.items():
        monkeypatch.setitem(whole_values._READERS, kind, reader._replace(longest=0))
    leave_two_copies(ends, CORE, CORE, number)
    assert fix(ends).keys() == differing
    assert count_keys(ends) == len(CORE) + len(differing)


def test_equal_copies_with_an_element_above_the_usual_limit_become_one(ends):
    scripts = {"hash": "HSET @ a " + "x" * (Limits().bulk + 1)}
    leave_two_copies(ends, scripts, scripts, 0)
    assert (fix(ends), count_keys(ends)) == ({}, 1)


@pytest.mark.parametrize(
    ("denied", "hidden", "visible"),
    [
        ("-pttl", "SET @ a EX 9000", "SET @ a"),
        ("-hkeys", CORE["fields"], "HSET @ a 1"),
        ("-hpexpiretime", CORE["fields"], "HSET @ a 1"),
    ],
)
def test_what_the_user_may_not_read_counts_as_different(ends, denied, hidden, visible):
    leave_two_copies(ends, {"key": hidden}, {"key": visible}, 0)
    for address in ends:
        ask(address, "ACL", "SETUSER", "default", denied)
    assert (list(fix(ends)), count_keys(ends)) == (["key"], 2)


def test_a_cached_count_is_no_difference_but_a_delivery_time_or_a_hidden_setting_is(ends):
    pending = "XADD @ 1-1 f v; XGROUP CREATE @ g 0; XCLAIM @ g c 0 1-1 FORCE TIME "
    series = "TS.ADD @ 1 1 DUPLICATE_POLICY "
    hidden = {"visitors": "PFADD @ a b", "stream": pending + "1000", "series": series + "MIN"}
    visible = {"visitors": "PFADD @ a b; PFCOUNT @", "stream": pending + "2000", "series": series + "MAX"}
    leave_two_copies(ends, hidden, visible, 0)
    assert fix(ends).keys() == {"stream", "series"}
