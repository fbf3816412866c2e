"""Selectors: the commands, keys and channels that a user may use. A user has one or more.

A single selector must allow the whole command. Permissions from different selectors do not combine.
"""

from __future__ import annotations

from enum import IntFlag

from shoal.node.resp.inline import UnbalancedQuotes, split_words
from shoal.node.server.acl.catalog import EVERY_COMMAND, Catalog, CatalogEntry


class RuleError(Exception):
    """An invalid rule. The message matches Redis's, because tools depend on it."""

    rule = b""
    """The complete rule."""


class UnknownCommand(RuleError):  # noqa: N818
    """A rule names a command or category that is not registered."""


SYNTAX_ERROR = "Syntax error"
_UNKNOWN_COMMAND = "Unknown command or category name in ACL"
_OF_SUBCOMMAND = "Allowing first-arg of a subcommand is not supported"
_NO_EFFECT = (
    "Adding a pattern after the * pattern (or the '{all}' flag) is not valid and does not have any effect."
    " Try '{reset}' to start with an empty list of {what}"
)
_KEYS_ALREADY = _NO_EFFECT.format(all="allkeys", reset="resetkeys", what="patterns")
_CHANNELS_ALREADY = _NO_EFFECT.format(all="allchannels", reset="resetchannels", what="channels")
_SPACES = frozenset(b" \t\n\v\f\r\0")


def has_spaces(text: bytes) -> bool:
    """Whether text contains whitespace or NUL. Names and patterns must not: files separate them by spaces."""
    return not _SPACES.isdisjoint(text)


class Access(IntFlag):
    """A permission on a key."""

    READ = 1
    WRITE = 2
    BOTH = READ | WRITE


_PREFIXES = {Access.BOTH: b"~", Access.READ: b"%R~", Access.WRITE: b"%W~"}


class Selector:
    """One set of permissions, initially empty."""

    def __init__(self, *, all_channels: bool) -> None:
        self.commands = 0
        """Bits from the `Catalog`; negative if future commands are allowed too."""
        self.all_commands = False
        """Whether nothing was removed since `+@all`, so that the bits need no check."""
        self.first_arguments: dict[str, list[bytes]] = {}
        """For commands that are otherwise denied, the first arguments that are allowed."""
        self.command_rules: dict[bytes, bytes] = {}
        """The command rules since the last `+@all` or `-@all`, as name to sign.

        They are kept because rules rebuilt from the bits would mean something else on another server:
        `-@dangerous` also covers the commands that a later version adds to that category.
        """
        self.all_keys = False
        self.keys: dict[bytes, Access] = {}
        self.all_channels = all_channels
        self.channels: dict[bytes, None] = {}
        """An ordered set of patterns."""

    def copy(self) -> Selector:
        copy = Selector(all_channels=self.all_channels)
        copy.commands = self.commands
        copy.all_commands = self.all_commands
        copy.first_arguments = {name: list(args) for name, args in self.first_arguments.items()}
        copy.command_rules = dict(self.command_rules)
        copy.all_keys = self.all_keys
        copy.keys = dict(self.keys)
        copy.channels = dict(self.channels)
        return copy

    @property
    def is_unlimited(self) -> bool:
        return self.all_commands and self.all_keys and self.all_channels

    # --- rules -------------------------------------------------------------------------------------

    def apply(self, rule: bytes, catalog: Catalog) -> None:
        """Apply one rule. Raises RuleError if it is invalid."""
        keyword = rule.lower()
        if keyword in (b"allkeys", b"~*", b"resetkeys"):
            self.all_keys = keyword != b"resetkeys"
            self.keys = {}
        elif keyword in (b"allchannels", b"&*", b"resetchannels"):
            self.all_channels = keyword != b"resetchannels"
            self.channels = {}
        elif keyword in (b"allcommands", b"+@all", b"nocommands", b"-@all"):
            self.all_commands = keyword in (b"allcommands", b"+@all")
            self.commands = EVERY_COMMAND if self.all_commands else 0
            self.first_arguments = {}
            self.command_rules = {}
        elif rule[:1] in (b"~", b"%"):
            self._add_keys(rule)
        elif rule[:1] == b"&":
            self._add_channels(rule[1:])
        elif rule[:2] in (b"+@", b"-@"):
            self._change_category(keyword[2:], catalog, allow=rule[:1] == b"+")
            self._remember(keyword)
        elif rule[:1] in (b"+", b"-") and catalog.is_private(keyword[1:]):
            pass
        elif rule[:1] in (b"+", b"-") and catalog.is_unsupported(keyword[1:]):
            self._remember(keyword)  # kept for a move back to Redis or Valkey
        elif rule[:1] == b"+" and b"|" in rule:
            self._allow_part(rule[1:], catalog)
            self._remember(keyword)
        elif rule[:1] in (b"+", b"-"):
            self._change(_find(rule[1:], catalog), allow=rule[:1] == b"+")
            self._remember(keyword)
        else:
            raise RuleError(SYNTAX_ERROR)

    def _add_keys(self, rule: bytes) -> None:
        """Apply `~pattern`, or one such as `%R~pattern`. The access adds to what the pattern had."""
        if self.all_keys:
            raise RuleError(_KEYS_ALREADY)
        access = Access.BOTH
        pattern = rule[1:]
        if rule[:1] == b"%":
            access, pattern = _read_access(rule)
        if has_spaces(pattern):
            raise RuleError(SYNTAX_ERROR)
        self.keys[pattern] = self.keys.get(pattern, access) | access

    def _add_channels(self, pattern: bytes) -> None:
        if self.all_channels:
            raise RuleError(_CHANNELS_ALREADY)
        if has_spaces(pattern):
            raise RuleError(SYNTAX_ERROR)
        self.channels[pattern] = None

    def _remember(self, rule: bytes) -> None:
        """Record a command rule, and drop the earlier rules that it overrides."""
        name = rule[1:]
        for earlier in [one for one in self.command_rules if one == name or one.startswith(name + b"|")]:
            del self.command_rules[earlier]
        self.command_rules[name] = rule[:1]

    def _change(self, entry: CatalogEntry, *, allow: bool) -> None:
        """Allow or deny a command with its subcommands. That replaces any rules about its first argument."""
        self._set(entry.mask, allow=allow)
        self.first_arguments.pop(entry.name, None)

    def _change_category(self, name: bytes, catalog: Catalog, *, allow: bool) -> None:
        """Allow or deny a category. That replaces any rules about the first arguments of its commands."""
        category = catalog.categories.get(name.decode("latin-1"))
        if category is None:
            raise UnknownCommand(_UNKNOWN_COMMAND)
        self._set(category.mask, allow=allow)
        for command in list(self.first_arguments):
            entry = catalog.find(command.encode())
            if entry is not None and entry.bit & category.members:
                del self.first_arguments[command]

    def _set(self, bits: int, *, allow: bool) -> None:
        if allow:
            self.commands |= bits
        else:
            self.commands &= ~bits
            self.all_commands = False

    def _allow_part(self, name: bytes, catalog: Catalog) -> None:
        """Allow a subcommand (`+config|get`) or a command with one first argument (`+select|0`)."""
        command, _, part = name.rpartition(b"|")
        entry = _find(command, catalog)
        if entry.is_subcommand:
            raise RuleError(_OF_SUBCOMMAND)
        if not part:
            raise RuleError(SYNTAX_ERROR)
        if entry.spec.subcommands:
            self._change(_find(name, catalog), allow=True)
            return
        args = self.first_arguments.setdefault(entry.name, [])
        if part.lower() not in [arg.lower() for arg in args]:
            args.append(part)

    # --- formatting --------------------------------------------------------------------------------

    @property
    def key_rules(self) -> list[bytes]:
        """The rules that allow these keys."""
        if self.all_keys:
            return [b"~*"]
        return [_PREFIXES[access] + pattern for pattern, access in self.keys.items()]

    @property
    def channel_rules(self) -> list[bytes]:
        """The rules that allow these channels."""
        return [b"&*"] if self.all_channels else [b"&" + pattern for pattern in self.channels]

    @property
    def full_command_rules(self) -> list[bytes]:
        """The rules that allow these commands. They start with `+@all` if future commands are allowed."""
        rules = [sign + name for name, sign in self.command_rules.items()]
        return [b"+@all" if self.commands < 0 else b"-@all", *rules]


def split_selector(rule: bytes) -> list[bytes]:
    """Split a parenthesized selector into its rules."""
    try:
        return split_words(rule[1:-1])
    except UnbalancedQuotes:
        raise RuleError(SYNTAX_ERROR) from None


def _find(name: bytes, catalog: Catalog) -> CatalogEntry:
    entry = catalog.find(name)
    if entry is None:
        raise UnknownCommand(_UNKNOWN_COMMAND)
    return entry


def _read_access(rule: bytes) -> tuple[Access, bytes]:
    """Parse a rule such as `%R~pattern` into its access and its pattern.

    It may have R and W, each once. Without a `~` the pattern is empty, as in Redis.
    """
    letters, _, pattern = rule[1:].partition(b"~")
    access = Access(0)
    for letter in letters.upper():
        one = {ord("R"): Access.READ, ord("W"): Access.WRITE}.get(letter)
        if one is None or one & access:
            raise RuleError(SYNTAX_ERROR)
        access |= one
    if not access:
        raise RuleError(SYNTAX_ERROR)
    return access, pattern
