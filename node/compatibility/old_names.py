"""Adds former names to today's modules and classes. When you rename a released name, list it here.

The former names are those that plug-ins for earlier releases use. Each use gives a deprecation warning.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, partial, wraps
from importlib import import_module
from operator import attrgetter
from types import ModuleType
from typing import Any

from shoal.node.compatibility.deprecation import warn
from shoal.node.compatibility.old_methods import OLD_FUNCTIONS, OLD_MEMBERS
from shoal.node.implementation import IS_COMPILED

if IS_COMPILED:
    from shoal.node.compatibility.native.class_attributes import add_attribute

RENAMED_IN_MODULES = {
    "commands.hash.field_expiry": {"deadline": "field_expiry", "deadlines_changed": "expiries_changed"},
    "commands.hash.options": {"moment": "parse_expiry", "moment_of": "parse_expiry_option"},
    "commands.stream.ranges": {"shown": "format_entries"},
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
        "is_primary_link": "is_replay",
        "refresh_plain": "_update_flags",
    },
}
"""The same for methods and attributes."""


REPLACED = {
    "Database.access_table": "Database.store.last_access",
    "Database.add_all": "Database.set",
    "Database.add_many": "Database.add",
    "Database.expires": "Database.store.next_expiry",
    "Database.last_access": "Database.store.last_access",
    "Database.read_hashes": "Database.read_hash",
    "Database.replace_access_table": "Database.store.set_last_access",
    "Database.restore_access": "Database.store.set_last_access",
    "Database.table_for_change": "Database.replace",
    "Keyspace.expiry_mode": "Keyspace.is_replaying and Keyspace.owns_expiry",
    "Keyspace.groups_opened": "Keyspace.data_bytes",
    "Keyspace.has_listeners": "Database.changed",
    "Keyspace.new_access_table": "Database.store.set_last_access",
    "Keyspace.set_change_listener": "shoal.plugin.KeyObserver",
    "Keyspace.set_event_listener": "shoal.plugin.KeyObserver",
    "SortedSet.order": "SortedSet.members",
    "Stream.entries_backwards": "Stream.read_backwards",
}
"""What to use instead of each member in `old_methods.py`."""


@cache
def install() -> None:
    """Add all former names. A second call changes nothing."""
    for place, names in RENAMED_IN_MODULES.items():
        _add_to_module(import_module(f"shoal.node.{place}"), names)
    for place, names in RENAMED_IN_CLASSES.items():
        path, _, class_name = place.partition(":")
        owner = getattr(import_module(f"shoal.node.{path}"), class_name)
        for former, current in names.items():
            _add_to_class(owner, former, current)
    for owner, members in OLD_MEMBERS.items():
        for name in members:
            _add_to_class(owner, name, name)


def _add_to_module(module: ModuleType, names: dict[str, str]) -> None:
    """Give a module a `__getattr__` that resolves each former name to its current one, with a warning."""

    def find(name: str) -> object:
        if name == "__all__":  # for `import *`
            return [*(each for each in vars(module) if not each.startswith("_")), *names]
        if name not in names:
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
        warn(f"{module.__name__}.{name}", names[name])
        return OLD_FUNCTIONS.get(name) or getattr(module, names[name])

    vars(module)["__getattr__"] = find


def _add_to_class(owner: type, former: str, current: str) -> None:
    """Add the member `former` to a class. It warns, and then acts as `current`.

    `current` is a member in `old_methods.py`, or else one of the class itself.
    """
    member = OLD_MEMBERS.get(owner, {}).get(current) or _method_or_attribute(owner, current)
    name = f"{owner.__name__}.{former}"
    new_name = f"{owner.__name__}.{current}"
    warning = partial(_with_warning, name, REPLACED.get(new_name, new_name))
    if isinstance(member, property):
        member = property(warning(member.__get__), warning(member.__set__))
    else:
        member = warning(member)
    try:
        setattr(owner, former, member)
    except TypeError:  # a compiled class
        add_attribute(owner, former, member)


def _method_or_attribute(owner: type, name: str) -> Any:
    """Return a class's method, or else a property that reads and writes the instance's attribute."""
    if callable(method := getattr(owner, name, None)):
        return method
    return property(attrgetter(name), lambda instance, value: setattr(instance, name, value))


def _with_warning(name: str, advice: str, function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a function so that a call first warns that `name` is deprecated in favor of `advice`."""

    @wraps(function)
    def call(*arguments: Any, **options: Any) -> Any:
        warn(name, advice)
        return function(*arguments, **options)

    return call
