"""The names and import paths that plug-ins rely on exist."""

import inspect
import re
from importlib import import_module
from pathlib import Path

import pytest

from shoal import plugin
from shoal.node.compatibility.moved_modules import PATHS
from tests.architecture.source_index import ROOT
from tests.unit.server.client import World

pytestmark = pytest.mark.filterwarnings("ignore:.* is deprecated; use :DeprecationWarning")

INTERFACE = Path(__file__).with_name("plug_in_interface.txt")


def owner_at(place, names):
    module, _, class_name = place.partition(":")
    owner = __import__(module, fromlist=names)
    return getattr(owner, class_name) if class_name else owner


def test_the_manual_explains_every_name_of_shoal_plugin():
    manual = (ROOT / "deploy/plug-ins/README.md").read_text()
    assert [name for name in plugin.__all__ if not re.search(rf"`{name}\b", manual)] == []


def test_the_examples_import_nothing_else_of_shoal():
    for example in (ROOT / "deploy/plug-ins").glob("*.py"):
        assert set(re.findall(r"\bshoal\.\w+", example.read_text())) == {"shoal.plugin"}


def test_every_function_takes_its_released_parameters():
    import_module("shoal.node.moved_modules")  # a former path installs the former names
    for line in INTERFACE.with_name("plug_in_signatures.txt").read_text().splitlines()[1:]:
        place, name, released = line.split(" ", 2)
        function = getattr(owner_at(place, [name]), name)
        if inspect.isfunction(function):  # a compiled one need not tell its parameters
            then = inspect.signature(eval(f"lambda {released[1:-1].replace('=', '=0')}: 0")).parameters
            now = inspect.signature(function).parameters
            assert [(each.name, each.kind) for each in then.values()] == [
                (each.name, each.kind) for each in list(now.values())[: len(then)]
            ], line
            required = {each.name for each in now.values() if each.default is each.empty}
            assert required <= {each.name for each in then.values() if each.default is each.empty}, line


def test_every_name_of_the_interface_exists():
    missing = []
    for line in INTERFACE.read_text().splitlines()[1:]:
        place, *names = line.split()
        owner = owner_at(place, names)
        missing += [f"{place} {name}" for name in names if not hasattr(owner, name)]
    assert missing == []


def test_a_former_path_gives_the_same_module():
    for former, current in PATHS.items():
        assert import_module(former) is import_module(current)


def test_a_path_that_never_existed_is_not_found():
    with pytest.raises(ModuleNotFoundError):
        import_module("shoal.node.commands.trees")


def test_a_plug_in_can_still_read_several_hashes():
    import_module("shoal.node.compatibility.old_names").install()
    world = World()
    world.client()("HSET", "a", "field", "value")
    found, missing = world.server.keyspace.databases[0].read_hashes([b"a", b"b"])
    assert (dict(found), missing) == ({b"field": b"value"}, None)
