"""The observers, directives, timers and names that plug-ins declare."""

from __future__ import annotations

import sys

import pytest

from shoal import plugin
from shoal.cluster.effects import LogLine
from shoal.node.implementation import IS_COMPILED
from shoal.node.resp.writer import encode_command
from shoal.node.server.config.config import Config
from shoal.node.server.config.config_file import (
    BAD_DIRECTIVE,
    ConfigFileError,
    ConfigReader,
    ConfigText,
    read_plug_in_lines,
)
from shoal.node.server.config.config_rewrite import rewritten
from shoal.node.server.jobs.schedule import NEVER
from shoal.node.server.state.context import NodeStopped
from shoal.plugin import Flag, KeyUse
from shoal.type_kit.nodes import Node, rest_of
from tests.unit.plug_ins.timers import counting_timer
from tests.unit.plug_ins.toys import declare_command
from tests.unit.server.client import World


def test_an_observer_hears_its_keys():
    heard = []

    @plugin.subscribe
    class Users(plugin.KeyObserver):
        prefixes = (b"user:",)

        def key_changed(self, event):
            heard.append((event.key, event.change))

    World().client()("MSET", "user:1", "a", "other", "b")
    assert heard == [(b"user:1", plugin.Change.WRITTEN)]


def test_a_section_of_info_keeps_each_field_on_its_line():
    plugin.info_sections("toys")(lambda call: {"box": {"a:b": "x\r\nrole:none"}, "shelf": {"n": 1}})
    client = World().client()
    assert client("INFO", "toys_box") == "# toys_box\r\ntoys_a_b:x__role:none\r\n"
    assert client("INFO", "toys").endswith("\r\n\r\n# toys_shelf\r\ntoys_n:1\r\n")


def test_a_command_sets_a_directive_only_to_a_valid_value():
    size = plugin.directive("toys.size", plugin.Integer(1, maximum=5))
    declare_command("TOY.GROW", Flag.ADMIN)(lambda call: size.set(call, size(call) + 3))
    client = World().client()
    assert client("TOY.GROW") is None and "between 0 and 5" in str(client("TOY.GROW"))
    assert client("CONFIG", "GET", "toys.size") == ["toys.size", "4"]


def test_a_package_can_name_itself():
    plugin.describe_plug_in("tests.unit.plug_ins", name="toys", version=20803)
    declare_command("TOY.PROTOCOL", Flag.NONE)(lambda call: call.protocol)
    client = World().client()
    assert client("MODULE", "LIST")[-1][:4] == ["name", "toys", "ver", 20803]
    assert "name=toys,ver=20803," in client("INFO", "modules")
    assert client("COMMAND", "LIST", "FILTERBY", "MODULE", "toys") == ["toy.protocol"]
    assert client("TOY.PROTOCOL") == 2 and client("HELLO", 3) and client("TOY.PROTOCOL") == 3


def read_before_plug_ins(text):
    config = Config()
    ConfigReader(config, lambda pattern: [], awaits_plug_ins=True).read(ConfigText("the file", text))
    return config


def test_a_directive_is_read_changed_and_rewritten():
    config = read_before_plug_ins("toy.size 5\ntoy.size 6")
    size = plugin.directive("toy.size", plugin.Integer(3, maximum=9))
    plugin.directive("toy.loud", plugin.YesNo(False))
    read_plug_in_lines(config)
    assert (config.shown("toy.size"), config.shown("toy.loud")) == ("6", "no")
    config.change([("toy.size", ["7"])])
    assert rewritten("toy.size 5\n", config) == "toy.size 7\n"

    declare_command("TOY.SIZE", Flag.NONE)(lambda call: size(call))
    client = World().client()
    assert client("TOY.SIZE") == 3
    assert "between 0 and 9" in client("CONFIG", "SET", "toy.size", 10)
    assert client("CONFIG", "SET", "toy.size", 9) == "OK" and client("TOY.SIZE") == 9


def test_a_directive_that_no_plug_in_declares_is_an_error():
    with pytest.raises(ConfigFileError, match=f"at line 2\n>>> 'toy.size 5'\n{BAD_DIRECTIVE}"):
        read_plug_in_lines(read_before_plug_ins("port 1\ntoy.size 5"))
    with pytest.raises(ConfigFileError, match="NO-BREAK SPACE"):
        read_before_plug_ins("bind\u00a0127.0.0.1")
    with pytest.raises(ValueError, match="has a dot"):
        plugin.directive("port", plugin.Integer(1))


def test_a_timer_writes_where_and_when_a_client_could():
    replies, world = counting_timer(), World(requirepass="secret")
    client = world.client()
    client("AUTH", "secret")
    client("ACL", "SETUSER", "default", "-incr")
    world.pass_time(999)
    assert replies == [1]
    for argv in (
        ["PING"],
        ["CLIENT", "PAUSE", 5000, "WRITE"],
        ["CLIENT", "UNPAUSE"],
        ["REPLICAOF", "127.0.0.1", 1],
    ):
        client(*argv)
        world.pass_time(1000)
    world.server.begin_loading()
    world.pass_time(1000)
    assert replies == [1, 2, "TRYAGAIN", 3, "READONLY"]


def test_the_writes_of_a_timer_reach_a_replica():
    counting_timer()
    primary, replica = Node(1), Node(2)
    catch_up = replica.follow(primary)
    for _ in range(25):
        catch_up()
    assert int(replica("GET", "ticks")) == int(primary("GET", "ticks")) > 2


def test_a_timer_with_more_work_runs_in_the_next_turn_and_one_that_fails_is_logged():
    work = [1, 2, 3]
    plugin.timer(every_ms=1000)(lambda call, execute: bool(work.pop()))
    world = World()
    while world.server.wants_turn:
        world.pass_time(0)
    [line] = [effect.text for effect in world.server.effects if isinstance(effect, LogLine)]
    assert not work and "timer has failed" in line and "IndexError" in line


def test_a_lazy_timer_is_imported_once_the_dataset_has_its_type(tmp_path, monkeypatch):
    (tmp_path / "sweeping.py").write_text("def sweep(call, execute):\n    execute(b'INCR', b'sweeps')\n")
    monkeypatch.syspath_prepend(tmp_path)
    plugin.timer(every_ms=1000, for_types=["ft_index0"])(plugin.lazy("sweeping", "sweep"))
    with_index, other = World(), World()
    assert "sweeping" not in sys.modules
    with_index.client()("FT.CREATE", "i", "SCHEMA", "t", "TAG")
    for world in (with_index, other):
        world.pass_time(1000)
    assert [world.client()("EXISTS", "sweeps") for world in (with_index, other)] == [1, 0]
    del sys.modules["sweeping"]


def test_a_timer_wakes_with_the_first_value_of_its_type_however_that_arrives():
    woken = set()
    plugin.timer(every_ms=100, for_types=["vectorset"])(lambda call, execute: woken.add(id(call.keyspace)))
    source, loaded, replica, target, other = nodes = [Node(seed) for seed in range(5)]
    source("VADD", "v", "VALUES", 1, 1, "e")
    other("VCARD", "v")
    loaded.load_snapshot(rest_of(source.start_snapshot()))
    target.load_export(rest_of(source.start_export()))
    replica.follow(source)()
    for node in nodes:
        node.turn()
    assert [id(node.keyspace) in woken for node in nodes] == [True, True, True, True, False]


def test_a_frequent_timer_wakes_an_idle_node_only_once_it_has_data():
    plugin.timer(every_ms=5, for_types=["vectorset"])(lambda call, execute: None)
    world = World()
    assert world.server.jobs.next_ms() == NEVER
    world.client()("VADD", "v", "VALUES", 1, 1, "e")
    world.pass_time(5)
    assert world.server.jobs.next_ms() == world.server.keyspace.steady_ms + 5


def test_a_timer_that_writes_directly_stops_the_node():
    plugin.timer(every_ms=1000)(lambda call, execute: call.db.changed(b"key", None))
    with pytest.raises(NodeStopped, match="without a command"):
        World()


@pytest.mark.skipif(not IS_COMPILED, reason="about the compiled dispatcher")
def test_a_compiled_command_may_have_any_name_and_a_later_key(monkeypatch):
    from shoal.node.commands.native.handlers import HANDLERS

    def handler(call, first, key):
        return b"Python"

    handler.__module__ = "shoal.toys"  # a plug-in's command never gets a compiled handler
    declare_command("TOY_A.B", Flag.READONLY, arity=3, keys=(plugin.key_at(2, KeyUse.RO),))(handler)
    monkeypatch.setitem(HANDLERS, "TOY_A.B", HANDLERS["GET"])  # reads argument 1, in the slot of the key
    client = World().client()
    client("SET", "{a}", "compiled")

    def pipelined(*argv):
        client.send(encode_command(argv) * 3)
        return client.received()[0]

    assert pipelined(b"toy_A.b", b"{a}", b"{a}key") == "compiled"
    assert pipelined(b"toy_A.b", b"{a}", b"{b}key") is None
    assert pipelined(b"toy_A\x0eb", b"{a}", b"{a}key").startswith("ERR unknown command")
