"""Adds former names to today's modules and classes. When you rename a released name, list it here."""

from __future__ import annotations

from functools import cache
from importlib import import_module
from operator import attrgetter

from shoal.node.compatibility.old_methods import OLD_FUNCTIONS, OLD_METHODS
from shoal.node.compatibility.score_order import ScoreOrder
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.implementation import IS_COMPILED

if IS_COMPILED:
    from shoal.node.compatibility.native.class_attributes import add_attribute

RENAMED_IN_MODULES = {
    "commands.hash.field_expiry": {"deadline": "field_expiry", "deadlines_changed": "expiries_changed"},
    "commands.hash.options": {"moment": "parse_expiry", "moment_of": "parse_expiry_option"},
    "dataset.eviction.last_access": {"note_frequency": "set_frequency", "note_idle": "set_idle_seconds"},
    "dataset.structures.table": {"WALKS_PER_QUESTION": "LOOKUP_COST"},
    "resp.parser": {"CarefulParser": "IncrementalParser", "QuickParser": "FastParser"},
}
"""For each module of `shoal.node`: former name -> current name."""

RENAMED_IN_CLASSES = {
    "dataset.database:Database": {
        "accessed": "last_access",
        "alterable": "writable",
        "look": "read_no_touch",
        "replace_times_of_use": "replace_access_table",
        "times_of_use": "access_table",
    },
    "dataset.keyspace:Keyspace": {
        "count_uses": "set_lfu",
        "counting_rules": "lfu_settings",
        "empty_twin": "empty_copy",
        "is_heard": "has_listeners",
        "is_repeated": "is_propagating",
        "opened": "groups_opened",
        "own_expiries": "local_expiries",
        "saves_usage": "saves_access_info",
        "tell_changes": "set_change_listener",
        "tell_events": "set_event_listener",
    },
    "dataset.types.hashes:HashValue": {"deadlines": "expiries", "put_words": "put_pairs"},
    "server.state.session:Session": {
        "hears_for_others": "is_redirect_target",
        "refresh_plain": "_update_flags",
    },
}
"""The same for methods and attributes."""


@cache
def install() -> None:
    """Add all former names. A second call changes nothing."""
    for old in OLD_METHODS:
        for name, member in vars(old).items():
            if not name.startswith("__"):
                setattr(old.__bases__[0], name, member)
    for place, function in OLD_FUNCTIONS.items():
        setattr(import_module(f"shoal.node.{place}"), function.__name__, function)
    for place, names in RENAMED_IN_MODULES.items():
        module = import_module(f"shoal.node.{place}")
        vars(module).update({former: getattr(module, current) for former, current in names.items()})
    for place, names in RENAMED_IN_CLASSES.items():
        path, _, class_name = place.partition(":")
        owner = getattr(import_module(f"shoal.node.{path}"), class_name)
        for former, current in names.items():
            member = getattr(owner, current, None)
            _add(owner, former, member if callable(member) else _attribute_alias(current))
    if IS_COMPILED:
        add_attribute(SortedSet, "order", property(ScoreOrder))


def _add(owner: type, name: str, member: object) -> None:
    try:
        setattr(owner, name, member)
    except TypeError:  # a compiled class
        add_attribute(owner, name, member)


def _attribute_alias(name: str) -> property:
    return property(attrgetter(name), lambda owner, value: setattr(owner, name, value))
