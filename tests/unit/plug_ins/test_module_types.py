"""The types of plug-ins: their encoding, bad input, large values and data outside of keys."""

from __future__ import annotations

from struct import pack
from weakref import WeakSet

import pytest

from shoal import plugin
from shoal.cli.file_checks import check_snapshot
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.types import module_values
from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence.dump_payload import dump, restore, seal
from shoal.node.persistence.errors import RdbError
from shoal.node.persistence.module_encoding import PIECE_BYTES, encode_id
from shoal.node.persistence.rdb_loader import RdbLoader
from shoal.node.server.state.context import NodeStopped
from shoal.type_kit.nodes import Node, rest_of
from tests.unit.plug_ins import toys
from tests.unit.plug_ins.toys import Toy, declare_command
from tests.unit.server.client import World

TOY = b"\x07" + encode_id(toys.NAME, 2)


class EveryItem(Toy):
    def save(self):
        yield from (2**64 - 1, -2, 0.1, plugin.Float32(0.5), None, b"a", [b"b", b"c"], memoryview(b"d"))

    @classmethod
    def load(cls, items):
        value = cls()
        for read in (items.unsigned, items.signed, items.double, items.float32, *[items.string] * 3):
            value.append((yield from read()))
        return value


def test_the_encoding_is_that_of_a_redis_module():
    cls = plugin.data_type("ReJSON-RL", version=3)(type("Document", (EveryItem,), {}))
    payload = dump(cls())
    assert payload[:-10] == (
        bytes.fromhex("07 81 45e25238df912c03 02 81 ffffffffffffffff 02 81 fffffffffffffffe")
        + pack("<BdBf", 4, 0.1, 3, 0.5)
        + b"\x05\x01a\x05\x02bc\x05\x01d\x00"
    )
    assert restore(payload).entries == [2**64 - 1, -2, 0.1, 0.5, b"a", b"bc", b"d"]


def test_a_snapshot_can_be_cut_anywhere():
    toys.declare(EveryItem)
    source, keyspace = Node(1), Keyspace(1)
    source("TOY.ADD", "key")
    loader = RdbLoader(keyspace)
    for byte in rest_of(source.start_snapshot()):
        loader.feed(bytes((byte,)))
    assert loader.reader.finished and keyspace.databases[0].stored(b"key").entries[-2:] == [b"bc", b"d"]


@pytest.mark.parametrize(
    "body",
    [
        TOY[:5],
        TOY + b"\x02\x01\x00",  # an item is missing
        TOY + b"\x02\x00\x05\x01a\x00",  # one is left over
        TOY + b"\x05\x01a\x00",  # of another kind
        TOY + b"\x09",
        TOY + b"\x02\x81" + b"\xff" * 8,
        b"\x07" + encode_id(toys.NAME, 3) + b"\x02\x00\x00",
        b"\x07" + encode_id("not-known", 2) + b"\x02\x00\x00",
    ],
)
def test_a_bad_payload_is_refused(body):
    toys.declare()
    client = World().client()
    assert client("RESTORE", "key", 0, seal(body)) == "ERR Bad data format"
    assert client("RESTORE", "key", 0, seal(b"\x07" + encode_id(toys.NAME, 1) + b"\x02\x00\x00")) == "OK"


def test_a_payload_that_asks_for_endless_memory_is_refused():
    class Bitmap(Toy):
        @classmethod
        def load(cls, items):
            return cls([bytearray((yield from items.unsigned()))])

    toys.declare(Bitmap)
    payload = seal(TOY + b"\x02\x81" + (1 << 62).to_bytes(8) + b"\x00")
    assert World().client()("RESTORE", "key", 0, payload) == "ERR Bad data format"


def test_a_node_refuses_a_file_with_an_unknown_type_and_the_tool_counts_it(tmp_path):
    cls, source = toys.declare(), Node(1)
    source("TOY.ADD", "key", "a")
    source("EXPIRE", "key", 100)
    cls.type_name = "not-known"
    (path := tmp_path / "dump.rdb").write_bytes(rest_of(source.start_snapshot()))
    with pytest.raises(RdbError, match="key b'key': it holds a module's value of the type not-known"):
        Node(2).load_snapshot(path.read_bytes())
    report = check_snapshot(path, 0)
    assert (report.error, report.types, report.expires) == ("", {"not-known": 1}, 1)


def test_a_value_of_an_unregistered_class_is_refused_when_it_is_stored():
    subclass, db = type("Subclass", (toys.declare(),), {}), Keyspace(1).databases[0]
    db.set(b"key", b"old")
    for value in (subclass(), {}, "text"):
        for store in (db.set, db.replace, lambda key, value: db.set_until(key, value, 1)):
            with pytest.raises(TypeError, match="not a registered type"):
                store(b"key", value)
    assert db.peek(b"key") == b"old"


def test_a_bad_declaration_is_refused():
    cls = toys.declare()
    with pytest.raises(ValueError, match="nine letters"):
        plugin.data_type("toy")
    with pytest.raises(ValueError, match="between 0 and 1023"):
        plugin.data_type("other-toy", version=1024)
    with pytest.raises(ValueError, match="declared twice"):
        plugin.data_type(toys.NAME)(type("Other", (cls,), {}))
    with pytest.raises(TypeError, match="lacks copied, load, memory_bytes, save"):
        plugin.data_type("other-toy")(type("Other", (plugin.ModuleValue,), {}))


def test_generic_commands_and_acl_rules_know_the_type():
    toys.declare()
    world = World()
    client, guest = world.client(), world.client()
    client("TOY.ADD", "key", "a")
    assert client("RENAME", "key", "new") == "OK" and client("MOVE", "new", 1) == 1 and client("SELECT", 1)
    assert (client("TYPE", "new"), client("OBJECT", "ENCODING", "new")) == (toys.NAME, "raw")
    assert client("SCAN", 0, "TYPE", toys.NAME.upper()) == ["0", ["new"]]
    assert client("GET", "new").startswith("WRONGTYPE") and client("SORT", "new").startswith("WRONGTYPE")
    assert client("ACL", "CAT", "toy") == ["toy.add", "toy.get"]
    assert client("COMMAND", "INFO", "toy.get")[0][6] == ["@read", "@slow", "@toy"]
    client("ACL", "SETUSER", "guest", "on", "nopass", "~*", "+@toy", "-@write")
    guest("AUTH", "guest", "any")
    assert guest("TOY.ADD", "key").startswith("NOPERM")


class Bitmap(Toy):
    """One item of many bytes, after some work."""

    effort = plugin.ModuleValue.effort

    def memory_bytes(self):
        return sum(map(len, self.entries))

    def save(self):
        yield from (None, None)
        yield from super().save()


@pytest.mark.parametrize("step", [1, 7, 1000])
def test_a_run_of_integers_is_read_from_input_in_any_parts(step):
    numbers = [0, 63, 64, 16383, 16384, (1 << 32) - 1, 1 << 32, (1 << 64) - 1, 5] * 3

    class Numbers(Toy):
        def save(self):
            yield from (*numbers, 9)

        @classmethod
        def load(cls, items):
            return cls([*(yield from items.unsigneds(len(numbers))), (yield from items.unsigned())])

    toys.declare(Numbers)
    node, loaded = Node(1), Node(2)
    node("TOY.ADD", "k")
    data, loader = rest_of(node.start_snapshot()), RdbLoader(loaded.keyspace)
    for start in range(0, len(data), step):
        loader.feed(data[start : start + step])
    assert loaded.keyspace.databases[0].stored(b"k").entries == [*numbers, 9]


def test_one_large_item_is_saved_and_migrated_in_steps():
    toys.declare(Bitmap)
    source = Node(1)
    source("TOY.ADD", "key", bytes(range(256)) * 8192)
    for job, load in (
        (source.start_snapshot(), Node.load_snapshot),
        (source.start_export(), Node.load_export),
    ):
        steps = []
        while not job.done:
            steps.append(job.step(1000))
        assert max(map(len, steps)) < 3 * PIECE_BYTES and b"" in steps
        load(target := Node(2), b"".join(steps))
        assert target("TOY.GET", "key") == source("TOY.GET", "key")


def test_a_type_that_saves_while_changing_is_not_copied():
    cls = toys.declare(type("Uncopied", (Bitmap,), {"saves_while_changing": True}))
    source = Node(1)
    source("TOY.ADD", "key", bytes(1 << 20))
    value, snapshot = source.keyspace.databases[0].stored(b"key"), source.start_snapshot()
    source("TOY.ADD", "key", "more")
    assert source.keyspace.databases[0].stored(b"key") is value and type(value) is cls
    snapshot.stop()
    assert not source.keyspace.held_values


@pytest.mark.parametrize("is_after", [False, True])
def test_data_outside_of_keys_is_saved_replicated_and_rewritten(is_after):
    class Keys(plugin.KeyIndex, set):
        remove = set.discard

        def put(self, key, value):
            self.add(key)

    @plugin.data_type("toy-notes", version=5)
    class Notes(plugin.ModuleData):
        __init__, append, save, load = Toy.__init__, Toy.append, Toy.save, vars(Toy)["load"]
        follows_keys = is_after

        def commands(self):
            yield b"TOY.NOTE", *self.entries

        def is_empty(self):
            return not self.entries

        def indexes(self):
            return [Keys] if b"a" in self.entries else []

    @declare_command("TOY.NOTE")
    def note(call, *texts):
        call.module_data(Notes).entries += texts
        call.module_data_changed()
        if b"fail" in texts:
            raise RuntimeError("a bug")
        return plugin.OK

    source, copies = Node(1), [Node(2), Node(3), Node(4)]
    source("TOY.NOTE")
    assert encode_id("toy-notes", 5) not in rest_of(source.start_snapshot())
    source("TOY.NOTE", "a", bytes(range(256)) * 20)
    source("SET", "key", "value")
    saved = rest_of(source.start_snapshot())
    head = b"\xf7" + encode_id("toy-notes", 5) + bytes((2, 1 + is_after))
    assert (saved.index(head) > saved.index(b"value")) == is_after
    copies[0].load_snapshot(saved)
    copies[1].load_aof(rest_of(source.start_snapshot(as_commands=True)))
    copies[2]("TOY.NOTE", "replaced")
    copies[2].follow(source)()
    for node in copies:
        assert node.keyspace.module_data[Notes].entries == [b"a", bytes(range(256)) * 20]
        assert node.keyspace.databases[0].index_of(Keys) == {b"key"}
    source("FLUSHALL")
    source("SET", "later", "value")
    assert source.keyspace.databases[0].index_of(Keys) == {b"later"}
    with pytest.raises(NodeStopped, match="outside of keys"):
        source("TOY.NOTE", "fail")


def test_a_value_that_cannot_be_saved_before_a_write_stops_the_node():
    """Otherwise the snapshot would succeed without it."""
    toys.declare(type("Unsaved", (Toy,), {"save": lambda self: iter(["text"])}))
    source = Node(1)
    source("TOY.ADD", "key")
    source.start_snapshot()
    with pytest.raises(NodeStopped, match="cannot be saved as an item"):
        source("TOY.ADD", "key", "a")


@pytest.mark.skipif(not IS_COMPILED, reason="the pure store frees values at once")
def test_a_large_value_is_freed_in_its_pieces():
    class Part:
        pass

    toys.declare(type("InParts", (Toy,), {"pieces": lambda self: self.entries[:]}), entry=lambda *_: Part())
    source = Node(1)
    source("TOY.ADD", "key", *"x" * 1000)
    parts = WeakSet(source.keyspace.databases[0].stored(b"key").entries)
    source("DEL", "key")
    for _ in range(101):
        source.keyspace.discarded_values.free_piece()
    assert len(parts) == 900


def test_optional_data_is_an_auxiliary_field():
    @plugin.data_type("toy-hints")
    class Hints(plugin.ModuleData):
        __init__, append, save, load = Toy.__init__, Toy.append, Toy.save, vars(Toy)["load"]
        is_optional = True

        def commands(self):
            return iter(())

        def is_empty(self):
            return False

    source, copy, without = Node(1), Node(2), Node(3)
    source.keyspace.module_data[Hints] = hints = Hints()
    hints.entries += [b"a", b"b"]
    source("SET", "key", "value")
    saved = rest_of(source.start_snapshot())
    assert b"\xfa\x11shoal-module-data" in saved
    copy.load_snapshot(saved)
    assert copy.keyspace.module_data[Hints].entries == [b"a", b"b"]
    del module_values.DATA_CLASSES["toy-hints", False]
    without.load_snapshot(saved)
    assert all(cls.is_built_in for cls in without.keyspace.module_data) and len(without.keyspace) == 1
