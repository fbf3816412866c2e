"""A small correct type, which tests declare as it is or with one part changed."""

from __future__ import annotations

from shoal import plugin
from shoal.plugin import Flag, KeyUse

NAME = "toy-value"


class Toy(plugin.ModuleValue):
    """A log that only grows. One entry counts as a hundred, so that a short log is saved in pieces."""

    def __init__(self, entries=()):
        self.entries = list(entries)

    def append(self, entry):
        self.entries.append(entry)

    def copied(self):
        return type(self)(self.entries)

    def memory_bytes(self):
        return 100 + 1050 * len(self.entries)

    def effort(self):
        return 100 * len(self.entries)

    def save(self):
        yield len(self.entries)
        yield from self.entries

    @classmethod
    def load(cls, items):
        value = cls()
        for _ in range((yield from items.unsigned())):
            value.append((yield from items.string()))
        return value


def declare_command(name, flags=Flag.WRITE, **more):
    facts = {"arity": -1, "group": "module", "since": "1.0.0", "complexity": "O(1)", "summary": "A toy."}
    return plugin.command(name, flags=flags, **facts | more)


def declare(cls=Toy, *, find="change_as", entry=lambda call, text: text, reports=True):
    """Register a subclass of `cls`, with the commands TOY.ADD and TOY.GET."""
    cls = plugin.data_type(NAME, version=2, also_loads=[1])(type(cls.__name__, (cls,), {}))

    @declare_command("TOY.ADD", arity=-2, keys=plugin.one_key(KeyUse.RW), acl={"toy"})
    def add(call, key, *texts):
        value = getattr(call.db, find)(key, cls)
        is_new = value is None
        if is_new:
            call.db.set(key, value := cls())
        for text in texts:
            value.append(entry(call, text))
        if reports or is_new:
            call.db.changed(key, "toy.add")
        return plugin.OK

    @declare_command("TOY.GET", Flag.READONLY, arity=2, keys=plugin.one_key(KeyUse.RO), acl={"toy"})
    def get(call, key):
        return call.db.read_as(key, cls).entries

    return cls
