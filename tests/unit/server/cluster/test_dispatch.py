"""In a cluster, a command is served only if all its keys are in one slot that the node serves."""

from __future__ import annotations

from hashlib import sha1

import pytest

from shoal.cluster.slots import key_slot
from shoal.node.implementation import IS_COMPILED
from shoal.node.server.state.command_entry import NOT_SERVED, SERVED
from tests.cluster.stage import B
from tests.unit.server.cluster.member import Counted

BODY = """
redis.call('set', KEYS[1], ARGV[1])
return {redis.call('mget', KEYS[1], KEYS[1]), redis.call('del', KEYS[1])}
"""


@pytest.fixture
def member() -> Counted:
    member = Counted()
    member.client()("SCRIPT", "LOAD", BODY)
    member.python_calls = 0
    return member


DIGEST = sha1(BODY.encode()).hexdigest()


@pytest.mark.parametrize(
    ("words", "reply"),
    [
        (("MSET", "{%}a", 1, "{%}b", 2), "OK"),
        (("MGET", "{%}a", "{%}a"), [None, None]),
        (("DEL", "%"), 0),
        (("EVALSHA", DIGEST, 1, "%", "v"), [["v", "v"], 1]),
        (("EVAL", "return 1", 0), 1),
        (("EVAL", "return 1", "x"), "ERR value is not an integer or out of range"),
        (("EVAL", "return 1", 1), "ERR Number of keys can't be greater than number of args"),
        (("EVAL", "return #KEYS", 2, "{%}a", "{%}b"), 2),
        (("ZUNION", 1, "%"), []),
        (("SINTERSTORE", "{%}c", "{%}a", "{%}b"), 0),
    ],
)
def test_keys_in_one_served_slot_stay_in_the_compiled_dispatcher(words, reply, member) -> None:
    assert member.client()(*(str(word).replace("%", member.ours) for word in words)) == reply
    assert member.python_calls == (not IS_COMPILED or words[0] == "EVAL")


@pytest.mark.parametrize(
    ("words", "refusal"),
    [
        (("MGET", "ours", "also"), "CROSSSLOT"),
        (("DEL", "theirs"), "MOVED"),
        (("ZUNION", 1, "theirs"), "MOVED"),
        (("LMPOP", 2, "ours", "theirs", "LEFT"), "CROSSSLOT"),
        (("MSET", "{theirs}a", 1, "{theirs}b", 2), "MOVED"),
        (("EVALSHA", DIGEST, 1, "theirs", "v"), "MOVED"),
        (("EVALSHA", DIGEST, 2, "ours", "also", "v"), "CROSSSLOT"),
        (
            ("EVAL", "return redis.call('mget', ARGV[1], ARGV[2])", 1, "ours", "ours", "also"),
            "ERR Script attempted",
        ),
        (("EVAL", "return redis.call('del', ARGV[1])", 1, "ours", "theirs"), "ERR Script attempted"),
    ],
)
def test_keys_in_other_or_several_slots_are_refused(words, refusal, member) -> None:
    names = {"ours": member.ours, "also": member.also_ours, "theirs": member.theirs}

    def named(word: object) -> str:
        text = str(word)
        return names.get(text, text.replace("{theirs}", "{" + member.theirs + "}"))

    assert str(member.client()(*map(named, words))).startswith(refusal)


def test_precomputed_key_positions_match_the_declarations(member) -> None:
    quick = [entry for entry in member.server.table.all_entries if entry.key_slice or entry.count_position]
    assert len(quick) > 30
    for entry in quick:
        for count in range(entry.spec.min_args, min(entry.spec.max_args, 10) + 1):
            argv = [b"1"] * entry.count_position + [b"1"] + [b"k%d" % n for n in range(10)]
            argv = argv[:count]
            keys = [argv[position] for position in entry.spec.routed_positions(argv)]
            if entry.key_slice is not None:
                assert argv[entry.key_slice] == keys
            elif keys:
                assert [argv[entry.count_position + 1]] == keys


def test_exec_after_moved_is_aborted_whatever_was_queued_later(member) -> None:
    client = member.client()
    client("MULTI")
    replies = [client("GET", key) for key in (member.ours, member.theirs, member.also_ours)]
    assert [reply.split()[0] for reply in replies] == ["QUEUED", "MOVED", "QUEUED"]
    assert client("EXEC") == "EXECABORT Transaction discarded because of previous errors."


@pytest.mark.parametrize(
    "change", [f"SETSLOT % NODE {B}", f"SETSLOT % MIGRATING {B}", "DELSLOTS %", "FLUSHSLOTS", "RESET"]
)
def test_a_slot_takes_no_write_in_the_turn_that_gives_it_up(change, member) -> None:
    """The key would stay on a node to which no client is sent."""
    client = member.client()
    slot = key_slot(member.ours.encode())
    assert client("FLUSHALL") == "OK"
    client("MULTI")
    client("CLUSTER", *change.replace("%", str(slot)).split())
    assert client("EXEC") == ["OK"]
    assert client("SET", member.ours, 1).startswith(("MOVED", "ASK", "CLUSTERDOWN"))
    assert client("DBSIZE") == 0
    assert member.server.gates.served[slot] == NOT_SERVED


def test_a_slot_returns_to_the_compiled_dispatcher_at_the_end_of_the_turn(member) -> None:
    client = member.client()
    slot = key_slot(member.ours.encode())
    assert client("CLUSTER", "SETSLOT", slot, "MIGRATING", B) == "OK"
    assert client("CLUSTER", "SETSLOT", slot, "STABLE") == "OK"
    assert member.server.gates.served[slot] == NOT_SERVED
    member.topology_changes()
    assert member.server.gates.served[slot] == SERVED
