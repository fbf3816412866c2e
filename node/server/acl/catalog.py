"""Assigns a bit to each command, by its original name even if `rename-command` has changed it.

A set of permitted commands is then an integer. `+@all` includes future commands, so it is -1, which has
infinitely many bits set. It stays negative when single commands are removed.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cached_property

from shoal.node.commands.registry import COMMANDS, plug_in_name
from shoal.node.commands.spec import CommandSpec
from shoal.support.lazy_dataclasses import dataclass

ACL_CATEGORIES = (
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "array",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
)
"""In the order in which they are listed. A command that names another category adds it."""

EVERY_COMMAND = -1

_UP_TO_7_0 = ("1.", "2.", "3.", "4.", "5.", "6.", "7.0.")


@dataclass(frozen=True, slots=True)
class CatalogEntry:
    """A command, container or subcommand."""

    spec: CommandSpec
    bit: int
    mask: int
    """The bits that a rule about it changes: its own and its subcommands'."""

    @property
    def name(self) -> str:
        return self.spec.full_name

    @property
    def is_subcommand(self) -> bool:
        return "|" in self.spec.name


@dataclass(slots=True)
class Category:
    """An ACL category, such as `@read`."""

    members: int = 0
    mask: int = 0
    """The bits that a rule changes. A container brings all its subcommands, even those outside the category.
    """


_NEWER_COMMANDS = frozenset(
    b"vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim"
    b" xackdel xdelex"
    b" delifeq msetex client|capa client|import-source clusterscan cluster|cancelslotmigrations"
    b" cluster|flushslot cluster|getslotmigrations cluster|migrateslots cluster|slot-stats cluster|syncslots"
    b" commandlog commandlog|get commandlog|help commandlog|len commandlog|reset"
    b" hotkeys hotkeys|get hotkeys|help hotkeys|reset hotkeys|start hotkeys|stop".split()
)
"""Newer commands of Redis up to 8.2 and Valkey up to 9.1, and HOTKEYS. Shoal has some of them."""


class Catalog:
    """All commands, in declaration order. The tables are built on first use."""

    def __init__(self, commands: Mapping[bytes, CommandSpec]) -> None:
        self._commands = [(spec, tuple(spec.subcommands.values())) for spec in commands.values()]
        self._private = {spec.full_name.encode() for spec in commands.values() if spec.permission_of}
        """Commands that take the permission of another one."""

    @cached_property
    def _by_name(self) -> dict[str, CatalogEntry]:
        """Assign the bits in declaration order. A container's subcommands get those right after its own."""
        entries: list[CatalogEntry] = []
        for spec, subcommands in self._commands:
            if spec.permission_of:
                continue
            own = 1 << len(entries)
            children = [CatalogEntry(child, own << at, own << at) for at, child in enumerate(subcommands, 1)]
            entries.append(CatalogEntry(spec, own, own | sum(child.bit for child in children)))
            entries += children
        return {entry.name: entry for entry in entries}

    @cached_property
    def categories(self) -> dict[str, Category]:
        """Every category, by its name without the `@`."""
        categories = {name: Category() for name in ACL_CATEGORIES}
        for entry in self:
            for name in sorted(entry.spec.acl_categories):
                category = categories.setdefault(name, Category())
                category.members |= entry.bit
                category.mask |= entry.mask
        return categories

    def __iter__(self) -> Iterator[CatalogEntry]:
        return iter(self._by_name.values())

    def find(self, name: bytes) -> CatalogEntry | None:
        """Look up a name such as `get` or `config|get`, case-insensitively."""
        return self._by_name.get(name.decode("latin-1").lower())

    def is_private(self, name: bytes) -> bool:
        """Whether a command takes the permission of another, as those between nodes do.

        It has no bit of its own, so rules about it are ignored.
        """
        return name in self._private

    def is_unsupported(self, name: bytes) -> bool:
        """Whether other servers have this command and ours does not."""
        return name in _NEWER_COMMANDS and self.find(name) is None

    def is_newer(self, name: bytes) -> bool:
        """Whether Redis 7.0 refuses rules about this command."""
        entry = self.find(name)
        if entry is None:
            return name in _NEWER_COMMANDS
        return plug_in_name(entry.spec) is not None or not entry.spec.since.startswith(_UP_TO_7_0)

    def bit(self, spec: CommandSpec) -> int:
        """Return a command's bit, or 0 if it was registered after the catalog was built."""
        entry = self._by_name.get(spec.permission_of or spec.full_name)
        return entry.bit if entry is not None else 0

    def in_category(self, name: str, among: int = EVERY_COMMAND) -> list[str]:
        """The names of a category's commands, if their bits are in `among`."""
        members = self.categories[name].members & among
        return [entry.name for entry in self if entry.bit & members]


_latest: tuple[list[CommandSpec], Catalog] = ([], Catalog({}))


def current_catalog() -> Catalog:
    """The catalog of the commands declared so far. It never changes, so servers share it."""
    global _latest
    specs = [each for spec in COMMANDS.values() for each in (spec, *spec.subcommands.values())]
    if specs != _latest[0]:
        _latest = specs, Catalog(COMMANDS)
    return _latest[1]


def listed_categories(spec: CommandSpec) -> list[str]:
    """A command's categories, in the order of COMMAND INFO."""
    built_in = [name for name in ACL_CATEGORIES if name in spec.acl_categories]
    return built_in + sorted(spec.acl_categories.difference(built_in))
