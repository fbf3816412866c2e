"""What the comparison with Redis does not reach: many slices, copies, limits and stored forms."""

from __future__ import annotations

from itertools import count
from random import Random

import pytest

from shoal.node.commands.array.grep import argrep
from shoal.node.commands.array.summaries import arop
from shoal.node.commands.call import Call, Preparation, Steps
from shoal.node.dataset.array_type import MAX_INDEX, ArrayValue
from shoal.node.persistence import dump_payload
from shoal.node.persistence.rdb_writer import lowest_version
from shoal.node.resp.replies import CommandError, Reply
from tests.differential.twin import Ours
from tests.modules.harness import run_example
from tests.unit.commands.pipelines import ask


def test_the_example_in_the_manual() -> None:
    run_example("reference/arrays.md")


@pytest.mark.slow
@pytest.mark.parametrize("base", [0, MAX_INDEX - 5000])
def test_an_array_and_its_copies_behave_like_dicts(base: int) -> None:
    rng = Random(base)
    pairs: list[tuple[ArrayValue, dict[int, bytes]]] = [(ArrayValue(), {})]
    for step in range(150):
        value, model = rng.choice(pairs)
        low = base + rng.randrange(5000)
        high = min(low + rng.choice([0, 9, 1500]), MAX_INDEX)
        chosen = range(low, high + 1)
        assert value.positions(low, len(chosen)) == [*map(value.get, chosen)] == [*map(model.get, chosen)]
        if step % 40 == 39:
            pairs.append((value.copied(), dict(model)))
        elif rng.random() < 0.3:
            assert value.delete(low, high) == sum(model.pop(index, None) is not None for index in chosen)
        else:
            for index in chosen[:: rng.choice([1, -1, 3])]:
                assert value.put(index, b"%d" % step) == (index not in model)
                model[index] = b"%d" % step
    for value, model in pairs:
        value.check()
        assert list(value.items()) == sorted(model.items())


@pytest.mark.parametrize(
    ("lines", "version"),
    [
        *((lines, 10) for lines in ("DEL a", "SET a x", "ARDEL a 0", "FLUSHALL", "PEXPIREAT a 1")),
        *((lines, 10) for lines in ("SET b x; RENAME b a", "RENAME a b; UNLINK b", "MSET a x")),
        *((lines, 14) for lines in ("RENAME a b", "MOVE a 1", "COPY a b DB 2; DEL a", "SWAPDB 0 1; FLUSHDB")),
        *((lines, 14) for lines in ("FLUSHALL; ARINSERT b x", "DEL a; ARRING a 2 x y; ARRING a 1 z")),
    ],
)
def test_only_a_dataset_with_an_array_needs_the_newer_version(lines: str, version: int) -> None:
    ours = Ours()
    assert b"-" not in ask(ours, f"ARSET a 0 x; {lines}")
    assert lowest_version(ours.server.keyspace) == version


@pytest.mark.parametrize(
    "body",
    [
        b"\0\0",
        b"\1\2\0\0\1x",
        b"\2\0\0\0\1x",
        b"\2\0\0\0\1x\0\0\1y",
        b"\1\0\0\4\1x",
        b"\1\0\x81" + b"\xff" * 8 + b"\0\1x",
        b"\1\0\0\2" + b"\xff" * 8,
    ],
)
def test_a_corrupt_payload_is_refused(body: bytes) -> None:
    with pytest.raises(CommandError, match="Bad data format"):
        dump_payload.read_value(b"\x1c" + body)


def test_costs_follow_the_elements_and_patterns_are_bounded() -> None:
    ours = Ours()
    ask(ours, f"ARMSET a 0 {'a' * 100_000} {MAX_INDEX} b; DEBUG DIGEST")
    assert 100_000 < int(ask(ours, "MEMORY USAGE a")[1:]) < 102_000
    assert ask(ours, "ARGREP a - + RE (a+)+c") == b"*0\r\n"
    assert b"too large for these patterns" in ask(ours, "ARGREP a - + RE ([ab]{250}){4}")
    assert b"Out of memory" in ask(ours, "ARGREP a - + RE ((a{255}){255}){255}")
    assert b"too many predicates" in ask(ours, "ARGREP a - +" + " EXACT x" * 251)
    assert ask(ours, f"ARDELRANGE a {MAX_INDEX} 0; EXISTS a") == b":2\r\n:0\r\n"


def test_the_predicates_of_a_search_take_turns_on_a_large_element() -> None:
    ours, pauses = Ours(), []
    ask(ours, f"ARMSET a 0 {'a' * 200_000} 1 b")

    class Counted(Call):
        def run_in_steps(self, steps: Steps | Preparation) -> Reply:
            pauses.extend(steps)

    assert ask(ours, "ARGREP a - +" + " EXACT b MATCH c" * 50) == b"*1\r\n:1\r\n"
    call = Counted(ours.server.keyspace, Random(0), ours.session.encoding_limits)
    argrep(call, b"a", b"-", b"+", *[b"MATCH", b"c"] * 50)
    assert len(pauses) >= 49


@pytest.mark.slow
@pytest.mark.parametrize(("size", "length"), [(3000, 1), (2048, 1), (30, 100_000)])
def test_a_search_encodes_a_long_reply_in_its_steps(size: int, length: int) -> None:
    ours = Ours()
    ask(ours, f"ARSET a {(1 << 63) - 9}" + f" {'x' * length}" * size)
    call = Call(ours.server.keyspace, Random(0), ours.session.encoding_limits)
    assert len(argrep(call, b"a", b"-", b"+", b"MATCH", b"x", b"WITHVALUES").parts) > 2
    for protocol in (2, 3):
        ask(ours, f"HELLO {protocol}")
        for form in ("{}", "{} LIMIT 1500", "MULTI; {}; EXEC", "EVAL return(redis.call(unpack(ARGV))) 0 {}"):
            found = ask(ours, form.format("ARGREP a - + MATCH x WITHVALUES"))
            assert found == ask(ours, form.format(f"ARSCAN a 0 {MAX_INDEX}"))


def test_a_long_read_ignores_later_writes_and_has_a_limit_if_it_cannot_pause() -> None:
    ours, seconds = Ours(), count()
    ask(ours, "ARSET a 0" + " 1" * 50_000)

    class Interrupted(Call):
        def run_in_steps(self, steps: Steps | Preparation) -> Reply:
            ask(ours, "ARSET a 49999 7")
            return super().run_in_steps(steps)

    class Slow(Call):
        def clock_ns(self) -> int:
            return next(seconds) * 10**9

    context = ours.server.keyspace, Random(0), ours.session.encoding_limits
    assert arop(Interrupted(*context), b"a", b"0", b"50000", b"SUM") == b"50000"
    with pytest.raises(CommandError, match="takes too long"):
        argrep(Slow(*context), b"a", b"-", b"+", b"RE", b"x+y")


def test_events_scripts_permissions_and_maxmemory() -> None:
    ours = Ours()
    ask(ours, "HELLO 3; CONFIG SET notify-keyspace-events Ka; SUBSCRIBE __keyspace@0__:a")
    for line in (
        "ARSET a 0 x y z",
        "ARMSET a 9 x",
        "ARINSERT a x",
        "ARSEEK a 0",
        "ARRING a 20 x",
        "ARDEL a 1",
        "ARDELRANGE a 2 2",
    ):
        assert line.split()[0].lower().encode() in ask(ours, line)
    assert ask(ours, "SCAN 0 TYPE array").endswith(b"$1\r\na\r\n")
    assert ask(ours, "EVAL return(redis.call('ARSCAN','a',1,9)) 0") == b"*1\r\n*2\r\n:9\r\n$1\r\nx\r\n"
    assert ask(ours, "MULTI; ARGREP a 1 + RE x; EXEC").endswith(b"*1\r\n*1\r\n:9\r\n")
    ask(ours, "CONFIG SET maxmemory 1; ACL SETUSER u on nopass ~* +@array; AUTH u x")
    assert ask(ours, "ARSET a 0 x").startswith(b"-OOM")
    assert ask(ours, "ARDEL a 0").startswith(b":1")
    assert ask(ours, "GET a").startswith(b"-NOPERM")
