"""A former name warns once, at the plug-in's line, and works even where warnings are errors."""

import sys
import warnings
from functools import reduce
from importlib import import_module

import pytest

from shoal import plugin
from shoal.node.compatibility import deprecation, old_names
from shoal.node.compatibility.old_methods import OLD_MEMBERS
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.streams import Stream


@pytest.fixture(autouse=True)
def _nothing_is_reported(monkeypatch):
    old_names.install()
    monkeypatch.setattr(deprecation, "_reported", {})
    monkeypatch.setattr(deprecation, "_logs", [])
    monkeypatch.delitem(sys.modules, "shoal.node.dataset.bits", raising=False)
    monkeypatch.delattr("shoal.node.dataset.bits", raising=False)


def run(code, action="always"):
    """Run the second line of a plug-in twice, and return the warnings."""
    keyspace = Keyspace(1)
    names = {"__name__": "mine", "keyspace": keyspace, "db": keyspace.databases[0]}
    with warnings.catch_warnings(record=True, action=action) as caught:
        for _ in range(2):
            exec(compile(f"import importlib\n{code}", "mine.py", "exec"), names)
    return [(each.category, each.filename, each.lineno, str(each.message)) for each in caught]


BITS = "shoal.node.dataset.bits", "shoal.node.dataset.algorithms.bits"


@pytest.mark.parametrize("action", ["always", "error"])
@pytest.mark.parametrize(
    ("code", "former", "current"),
    [
        ("from shoal.node.dataset.bits import get_bits", *BITS),
        ("from shoal.node.dataset import bits; bits.get_bits", *BITS),
        ("importlib.import_module('shoal.node.dataset.bits')", *BITS),
        (
            "from shoal.node.resp.parser import QuickParser",
            "shoal.node.resp.parser.QuickParser",
            "FastParser",
        ),
        (
            "from shoal.node.commands.stream.ranges import *; assert shown([], 1) == format_entries([])",
            "shoal.node.commands.stream.ranges.shown",
            "format_entries",
        ),
        ("assert db.look(b'k') is None", "Database.look", "Database.read_no_touch"),
        ("db.times_of_use(b'k')", "Database.times_of_use", "Database.store.last_access"),
        ("db.restore_access(b'k', 1)", "Database.restore_access", "Database.store.set_last_access"),
        ("keyspace.opened += 1", "Keyspace.opened", "Keyspace.data_bytes"),
        (
            "keyspace.saves_usage = True; assert keyspace.saves_access_info",
            "Keyspace.saves_usage",
            "Keyspace.saves_access_info",
        ),
    ],
)
def test_a_former_name_warns_once_and_works(code, former, current, action):
    text = f"{former} is deprecated; use {current} instead"
    assert run(code, action) == [(DeprecationWarning, "mine.py", 2, text)]


def test_the_log_gets_earlier_and_later_uses_although_python_hides_them():
    lines = []
    assert run("db.look(b'k')", "ignore") == []
    deprecation.report_to(lines.append)
    assert run("db.look(b'k'); keyspace.empty_twin()", "ignore") == []
    assert lines == [
        "mine.py:2: DeprecationWarning: Database.look is deprecated; use Database.read_no_touch instead",
        "mine.py:2: DeprecationWarning: Keyspace.empty_twin is deprecated; use Keyspace.empty_copy instead",
    ]


def test_a_module_with_former_names_has_no_others():
    assert not hasattr(import_module("shoal.node.resp.parser"), "SlowParser")


def test_each_dropped_member_names_a_replacement_that_exists():
    dropped = {f"{owner.__name__}.{name}" for owner, members in OLD_MEMBERS.items() for name in members}
    assert dropped | {"SortedSet.order"} == old_names.REPLACED.keys()
    keyspace = Keyspace(1)
    roots = {"Keyspace": keyspace, "Database": keyspace.databases[0], "plugin": plugin}
    roots |= {"SortedSet": SortedSet, "Stream": Stream}
    for advice in " and ".join(old_names.REPLACED.values()).split(" and "):
        root, *path = advice.removeprefix("shoal.").split(".")
        reduce(getattr, path, roots[root])
    assert deprecation._reported == {}
