"""ACL users as ACL LIST describes them, and whether two descriptions mean the same. No I/O."""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from hashlib import sha256

DEFAULT = b"default"

Catalog = Mapping[bytes, frozenset[bytes]]
"""The commands of each category, with `all`. A command with subcommands appears only as those."""

_IMPLIED = {b"sanitize-payload", b"skip-sanitize-payload", b"resetchannels", b"alldbs"}
"""Only some versions list these."""
_UNRESTRICTED = {b"on", b"~*", b"&*", b"+@all"}


@dataclass(frozen=True, slots=True)
class User:
    name: bytes
    root: Sequence[bytes]
    """The rules outside of parentheses."""
    selectors: Sequence[Sequence[bytes]]

    @classmethod
    def parse(cls, line: bytes) -> User:
        """Parse a line of ACL LIST.

        Names and patterns have no spaces, and only a selector begins with a parenthesis.
        """
        name, _, rules = line.removeprefix(b"user ").partition(b" ")
        root, *selectors = rules.split(b" (")
        return cls(name, root.split(), [each.removesuffix(b")").split() for each in selectors])

    @property
    def rules(self) -> list[bytes]:
        """The arguments of ACL SETUSER that make any user equal to this one."""
        return [b"reset", *self.root, *(b"(%b)" % b" ".join(each) for each in self.selectors)]

    @property
    def hashes(self) -> set[bytes]:
        return {rule for rule in self.root if rule.startswith(b"#")}

    @property
    def command_rules(self) -> tuple[tuple[bytes, ...], ...]:
        return tuple(tuple(filter(_is_command_rule, each)) for each in (self.root, *self.selectors))

    def is_initial(self, requirepass: bytes) -> bool:
        """Whether this is the default user of a server that has no rules for it."""
        login = b"#" + sha256(requirepass).hexdigest().encode() if requirepass else b"nopass"
        is_plain = {*self.root} - _IMPLIED == {*_UNRESTRICTED, login}
        return self.name == DEFAULT and is_plain and not self.selectors

    def meaning(self, catalog: Catalog) -> Hashable:
        """Return a canonical form, which is equal for users with the same passwords and permissions."""
        return _meaning(self.root, catalog), frozenset(_meaning(each, catalog) for each in self.selectors)


def _is_command_rule(rule: bytes) -> bool:
    return rule.startswith((b"+", b"-"))


def _meaning(rules: Sequence[bytes], catalog: Catalog) -> Hashable:
    """Return a canonical form of ACL rules.

    Command rules count by their effect, because Redis 7.0 lists other rules than it was given.
    """
    commands = [rule for rule in rules if _is_command_rule(rule)]
    others = frozenset(rules).difference(commands, _IMPLIED)
    return others, _effect(commands, catalog) if catalog else tuple(commands)


def _effect(rules: Sequence[bytes], catalog: Catalog) -> frozenset[bytes]:
    """The allowed commands, and the rules that the catalog cannot explain, such as `+select|0`."""
    result: set[bytes] = set()
    for rule in rules:
        name = rule[1:].lower()
        if name.startswith(b"@"):
            commands = catalog.get(name[1:], frozenset())
        else:
            commands = frozenset(each for each in catalog[b"all"] if name in (each, each.partition(b"|")[0]))
        if not commands:
            result.add(rule)
        elif rule.startswith(b"+"):
            result |= commands
        else:
            result -= commands
    return frozenset(result)
