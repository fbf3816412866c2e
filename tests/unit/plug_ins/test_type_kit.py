"""Every built-in type passes the kit, and each check finds a type that is broken in its own way."""

from __future__ import annotations

import sys
from itertools import islice
from pathlib import Path
from types import ModuleType

import pytest

from shoal.node.dataset import snapshot
from shoal.type_kit import CHECKS, check_type, checks
from tests.unit.plug_ins import toys
from tests.unit.plug_ins.toys import Toy

EXAMPLE = Path(__file__).resolve().parents[3] / "deploy" / "plug-ins" / "tags.py"


def members(number):
    return [f"member:{number}:{each}" for each in range(10)]


def pairs(number):
    return [word for member in members(number) for word in (number, member)]


BUILT_IN = {
    "string": {
        "write": lambda key, n: ["APPEND", key, f"{n:1100}"],
        "read": lambda key: ["GET", key],
        "empty": lambda key: [["SET", key, ""]],
    },
    "list": {"write": lambda key, n: ["RPUSH", key, *members(n)], "read": lambda key: ["LRANGE", key, 0, -1]},
    "set": {
        "write": lambda key, n: ["SADD", key, *members(n)],
        "read": lambda key: ["SORT_RO", key, "ALPHA"],
    },
    "hash": {"write": lambda key, n: ["HSET", key, *pairs(n)[::-1]], "read": lambda key: ["HGETALL", key]},
    "zset": {
        "write": lambda key, n: ["ZADD", key, *pairs(n)],
        "read": lambda key: ["ZRANGE", key, 0, -1, "WITHSCORES"],
    },
    "stream": {
        "write": lambda key, n: ["XADD", key, "*", "field", n],
        "read": lambda key: ["XRANGE", key, "-", "+"],
        "empty": lambda key: [["XGROUP", "CREATE", key, "group", "$", "MKSTREAM"]],
    },
}


@pytest.mark.slow
@pytest.mark.parametrize("name", BUILT_IN)
def test_a_built_in_type_passes(name, monkeypatch):
    for module in (snapshot, checks):  # saves time, and still makes two pieces
        monkeypatch.setattr(module, "LARGE_VALUE_ELEMENTS", 1050)
    check_type(name, **BUILT_IN[name])


@pytest.mark.slow
def test_the_example_passes(monkeypatch):
    text = EXAMPLE.read_text()
    assert len(text.splitlines()) <= 100
    monkeypatch.setitem(sys.modules, "tags", module := ModuleType("tags"))
    exec(text, vars(module))
    check_type(
        "tag-set00",
        write=lambda key, n: ["TAG.ADD", key, *members(n)],
        read=lambda key: ["TAG.GET", key],
        empty=lambda key: [["TAG.ADD", key]],
    )


def check_toy(only=CHECKS):
    check_type(
        toys.NAME,
        write=lambda key, n: ["TOY.ADD", key, f"{n:1000}"],
        read=lambda key: ["TOY.GET", key],
        empty=lambda key: [["TOY.ADD", key]],
        only=only,
    )


class WithCommands(Toy):
    def commands(self, key):
        yield b"TOY.ADD", key
        for entry in self.entries:
            yield b"TOY.ADD", key, entry


class ClaimsToSaveWhileChanging(WithCommands):
    saves_while_changing = True


class SavesWhileChanging(ClaimsToSaveWhileChanging):
    def save(self):
        yield (count := len(self.entries))
        yield from islice(self.entries, count)

    def commands(self, key):
        count = len(self.entries)
        yield from islice(super().commands(key), count + 1)


class HasCycles(Toy):
    def __init__(self, entries=()):
        super().__init__(entries)
        self.ring = []
        self.ring.append(self.ring)


class BreaksItsCycles(HasCycles):
    def break_cycles(self):
        self.ring.clear()


@pytest.mark.slow
@pytest.mark.parametrize("cls", [Toy, WithCommands, SavesWhileChanging, BreaksItsCycles])
def test_a_correct_type_passes(cls):
    toys.declare(cls)
    check_toy()


class LosesAnEntry(Toy):
    """Its digest has the same gap, so only the reply of `read` shows it."""

    def save(self):
        return Toy(self.entries[:1] * len(self.entries)).save()


class ReversesItsCommands(Toy):
    def commands(self, key):
        yield b"TOY.ADD", key, *reversed(self.entries)


class SharesItsCopy(Toy):
    def copied(self):
        copy = type(self)()
        copy.entries = self.entries
        return copy


class CannotSaveNothing(Toy):
    def save(self):
        return super().save() if self.entries else iter(())


class CountsNoEntries(Toy):
    def memory_bytes(self):
        return 100


class RefersToItself(Toy):
    def append(self, entry):
        super().append(entry)
        self.owner = self


def random_entry(call, text):
    return text + call.rng.randbytes(8)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("check", "fault", "message"),
    [
        ("dump", {"cls": LosesAnEntry}, "after DUMP and RESTORE, .* different contents"),
        ("reload", {"cls": LosesAnEntry}, "after loading a snapshot"),
        ("aof", {"cls": ReversesItsCommands}, "after loading a rewritten AOF"),
        ("aof", {"entry": random_entry}, "after replaying the writes"),
        ("full sync", {"cls": LosesAnEntry}, "after a full sync"),
        ("full sync", {"entry": random_entry}, "after replicating the writes"),
        ("migration", {"cls": ReversesItsCommands}, "after a migration"),
        ("copy", {"cls": SharesItsCopy}, "after changing and deleting the originals|count"),
        ("write during snapshot", {"find": "read_as"}, "during a snapshot"),
        ("write during snapshot", {"cls": ClaimsToSaveWhileChanging}, "during a snapshot.*expected its end"),
        ("empty value", {"cls": CannotSaveNothing}, "Bad data format"),
        ("memory", {"cls": CountsNoEntries}, "bytes are counted"),
        ("memory", {"reports": False}, "count"),
        ("leaks", {"cls": HasCycles}, "reference cycles of list"),
        ("leaks", {"cls": RefersToItself}, "something refers to a value"),
    ],
)
def test_a_check_finds_its_fault(check, fault, message):
    toys.declare(**fault)
    with pytest.raises(AssertionError, match=f"- {check}: .*({message})"):
        check_toy(only=[check])
