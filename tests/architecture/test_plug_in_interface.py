"""The names and import paths that plug-ins rely on exist."""

from importlib import import_module
from pathlib import Path

import pytest

from shoal.node.compatibility.moved_modules import PATHS

INTERFACE = Path(__file__).with_name("plug_in_interface.txt")


def test_every_name_of_the_interface_exists():
    missing = []
    for line in INTERFACE.read_text().splitlines()[1:]:
        place, *names = line.split()
        module, _, class_name = place.partition(":")
        owner = __import__(module, fromlist=names)
        if class_name:
            owner = getattr(owner, class_name)
        missing += [f"{place} {name}" for name in names if not hasattr(owner, name)]
    assert missing == []


def test_a_former_path_gives_the_same_module():
    for former, current in PATHS.items():
        assert import_module(former) is import_module(current)


def test_a_path_that_never_existed_is_not_found():
    with pytest.raises(ModuleNotFoundError):
        import_module("shoal.node.commands.trees")
