"""What all built-in modules share."""

from __future__ import annotations

import subprocess
import sys

import hiredis
import pytest

from shoal.node import builtin_commands
from shoal.node.commands.lazy_functions import LazyFunction
from shoal.node.commands.registry import COMMANDS
from shoal.node.dataset.types.module_values import DATA_CLASSES, LAZY_TYPES, VALUE_CLASSES, import_type
from shoal.node.server.config.config import Config
from shoal.node.server.config.config_file import ConfigReader, ConfigText
from tests.differential.twin import Ours
from tests.modules.harness import ask
from tests.processes.nodes import running_node

pytestmark = pytest.mark.smoke

OWN_JSON = """
from shoal import plugin

@plugin.command("JSON.GET", arity=2, flags=plugin.Flag.NONE, group="x", since="1", complexity="", summary="")
def get(call, key):
    return b"from the plug-in"
"""
OWN_TYPE = """
@plugin.data_type("ReJSON-RL", version=3)
class Text(plugin.ModuleValue):
    copied = memory_bytes = lambda self: 100
    def save(self):
        yield b"saved by the plug-in"
    @classmethod
    def load(cls, items):
        yield from items.string()
        return cls()
"""
STACK_FILE = """
loadmodule /opt/redis-stack/lib/rediscompat.so
loadmodule /opt/redis-stack/lib/redisearch.so NO_SUCH_OPTION 1 DEFAULT_DIALECT 2
loadmodule /opt/redis-stack/lib/redistimeseries.so RETENTION_POLICY 5000 DUPLICATE_POLICY LAST
loadmodule redistimeseries.so CHUNK_TYPE UNCOMPRESSED COMPACTION_POLICY avg:1h:0
loadmodule /opt/redis-stack/lib/rejson.so
loadmodule ./modules/redisbloom/redisbloom.so ERROR_RATE 0.5 CF_MAX_EXPANSIONS 7
loadmodule /opt/redis-stack/lib/redisgears.so v8-plugin-path /opt/redis-stack/lib/libredisgears_v8_plugin.so
search-no-such-directive 4
"""


def test_every_lazy_function_and_type_exists():
    builtin_commands.load()
    for command in COMMANDS.values():
        for spec in (command, *command.subcommands.values()):
            assert not isinstance(spec.handler, LazyFunction) or callable(spec.handler.imported())
    for name in LAZY_TYPES:
        import_type(name)
    assert set(LAZY_TYPES) <= {*VALUE_CLASSES, *(name for name, _ in DATA_CLASSES)}


def test_missing_code_fails_only_its_command(monkeypatch):
    server = Ours()
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, "shoal.node.modules.json.writing", None)
        assert "cannot load the code of 'json.set'" in str(ask(server, "JSON.SET", "k", "$", 1))
    assert ask(server, "JSON.SET", "k", "$", 1) == b"OK"


def test_the_configuration_of_redis_stack_is_accepted():
    builtin_commands.load()
    config = Config()
    ConfigReader(config, lambda pattern: []).read(ConfigText("the file", STACK_FILE))
    names = "search-default-dialect ts-retention-policy ts-duplicate-policy bf-error-rate cf-max-expansions"
    assert [config.shown(name) for name in names.split()] == ["2", "5000", "last", "0.5", "7"]
    assert (config.shown("ts-encoding"), config.shown("ts-compaction-policy")) == ("uncompressed", "avg:1h:0")
    assert [name for name, _ in config.without_effect()] == [
        "loadmodule redisearch NO_SUCH_OPTION 1",
        "loadmodule redisgears",
        "search-no-such-directive",
    ]


@pytest.mark.processes
def test_a_fresh_node_has_the_modules_in_its_files_and_rules(tmp_path):
    (tmp_path / "users.acl").write_text("user default on nopass ~* +@all -@json +json.get +json.set\n")
    options = ("--aclfile", str(tmp_path / "users.acl"), "--appendonly", "yes")
    with running_node(tmp_path, *options) as node:
        assert "json.merge" in node.ask("ACL", "CAT", "json")
        assert "module:name=ReJSON,ver=2" in node.ask("INFO")
        node.ask("JSON.SET", "k", "$", '{"a":1}')
        node.ask("SAVE")
        node.stop()
        node.start()
        assert node.ask("JSON.GET", "k", "$.a") == "[1]"
        with pytest.raises(hiredis.ReplyError, match="NOPERM"):
            node.ask("JSON.DEL", "k")
    for check, name in (("check-rdb", "dump.rdb"), ("check-aof", "appendonlydir/appendonly.aof.manifest")):
        subprocess.run(
            [sys.executable, "-m", "shoal", check, node.directory / name], check=True, capture_output=True
        )


@pytest.mark.processes
def test_a_plug_in_wins_over_a_built_in_module(tmp_path, monkeypatch):
    (tmp_path / "own_command.py").write_text(OWN_JSON)
    (tmp_path / "own_type.py").write_text(OWN_JSON + OWN_TYPE)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    with running_node(tmp_path / "first", "--load-commands", "own_command") as node:
        assert node.ask("JSON.SET", "k", "$", 1) == "OK"
        assert node.ask("JSON.GET", "k") == "from the plug-in"
        payload = node.ask("DUMP", "k").encode("utf-8", "surrogateescape")
    with running_node(tmp_path / "second", "--load-commands", "own_type") as node:
        node.ask("RESTORE", "k", 0, payload)
        assert "saved by the plug-in" in node.ask("DUMP", "k")
        assert node.ask("JSON.GET", "k") == "from the plug-in"
        assert node.ask("COMMAND", "INFO", "JSON.SET") == [None]
        assert "ReJSON" not in node.ask("INFO", "modules")


def test_every_type_of_a_module_is_marked_as_built_in():
    builtin_commands.load()
    names = {name for name, module in LAZY_TYPES.items() if module.startswith("shoal.")}
    for name in names:
        import_type(name)
    assert {
        cls.type_name for cls in (*VALUE_CLASSES.values(), *DATA_CLASSES.values()) if cls.is_built_in
    } == names
