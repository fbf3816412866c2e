"""Parses the `user` lines of ACL files and configuration files."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import field

from shoal.node.resp import hidden_characters
from shoal.node.server.acl.catalog import Catalog
from shoal.node.server.acl.selectors import RuleError, UnknownCommand, has_spaces
from shoal.node.server.acl.users import (
    DEFAULT,
    RuleContext,
    UnmatchedParenthesis,
    User,
    default_user,
    join_selectors,
)
from shoal.support.lazy_dataclasses import dataclass

_KEPT = "WARNING: ACL errors detected, no change to the previously active ACL rules was performed"


class AclError(Exception):
    """Users cannot be loaded. The message names them and gives the reason."""


@dataclass(frozen=True, slots=True)
class UserLine:
    """A `user` line of a configuration file."""

    name: bytes
    rules: tuple[bytes, ...]


@dataclass(slots=True)
class _ParseResult:
    users: dict[bytes, User] = field(default_factory=dict)
    errors: list[str] = field(default_factory=list)


def read_acl_file(path: str, text: str, rules: RuleContext) -> dict[bytes, User]:
    """Return the users of an ACL file, including the default user. An AclError lists all errors."""
    found = _ParseResult()
    for number, line in enumerate(text.split("\n"), start=1):
        args = line.strip(" \t\r\n").encode("utf-8", "surrogateescape").split(b" ")
        if args != [b""]:
            errors_before = len(found.errors)
            _read_line(found, f"{path}:{number}", number, args, rules)
            if len(found.errors) > errors_before and (hint := hidden_characters.hint(line, separators=" \r")):
                found.errors.append(f"{hint}. ")
    if found.errors:
        raise AclError("".join(found.errors) + _KEPT)
    found.users.setdefault(DEFAULT, default_user(rules))
    return found.users


def _read_line(found: _ParseResult, place: str, number: int, args: list[bytes], rules: RuleContext) -> None:
    """Add the user of one line to `found`, or the line's errors. `place` is its file and line number.

    Every unknown command is reported, but only the first invalid rule of any other kind.
    """
    if args[0] != b"user" or len(args) < 2:
        found.errors.append(f"{place} should start with user keyword followed by the username. ")
        return
    name = args[1]
    shown = args[1].decode("utf-8", "replace")
    if has_spaces(name):
        found.errors.append(f"'{place}: username '{shown}' contains invalid characters. ")
        return
    if name in found.users:
        found.errors.append(f"WARNING: Duplicate user '{shown}' found on line {number}. ")
        return
    user = found.users[name] = User(name, rules)
    try:
        changes = join_selectors(args[2:])
    except UnmatchedParenthesis:
        found.errors.append(f"{place}: Unmatched parenthesis in selector definition.")
        return
    reported = False
    for position, change in enumerate(filter(None, changes), start=1):
        rule = change.strip(b"\t\r\n")
        try:
            user.copy_from(user.with_rules([rule], rules))
        except UnknownCommand as error:
            spelled = rule.decode("utf-8", "replace")
            found.errors.append(f"{place}: Error in applying operation '{spelled}': {error}. ")
        except RuleError as error:
            if not reported:
                # The rule is not quoted: it may be a password that lacks its ">".
                found.errors.append(f"{place}: {error}. See rule {position} of user '{shown}'. ")
            reported = True


def read_user_line(args: Sequence[bytes], known: Sequence[UserLine]) -> UserLine:
    """Parse the arguments of a `user` line in a configuration file. Raises AclError.

    Command names are not checked, because commands may be registered after the configuration is read.
    """
    if not args:
        raise AclError("wrong number of arguments")
    name = args[0]
    if name in [line.name for line in known]:
        raise _declaration_error(
            name, "Duplicate user found. A user can only be defined once in config files"
        )
    rules = RuleContext(Catalog({}), all_channels=False)
    user = User(name, rules)
    try:
        changes = join_selectors(args[1:])
    except UnmatchedParenthesis as error:
        raise _declaration_error(
            str(error).encode(), "Unmatched parenthesis in selector definition"
        ) from None
    for change in changes:
        try:
            user = user.with_rules([change], rules)
        except UnknownCommand:
            continue
        except RuleError as error:
            raise _declaration_error(change, str(error)) from None
    return UserLine(name, tuple(changes))


def _declaration_error(arg: bytes, reason: str) -> AclError:
    return AclError(f"Error in user declaration '{arg.decode('utf-8', 'replace')}': {reason}")


def configured_users(lines: Sequence[UserLine], rules: RuleContext) -> dict[bytes, User]:
    """Build the users of a configuration file. Raises AclError for an invalid rule."""
    users: dict[bytes, User] = {}
    for line in lines:
        if has_spaces(line.name):
            raise AclError("Spaces not allowed in ACL usernames")
        changes = (b"reset", *line.rules) if line.name == DEFAULT else line.rules
        try:
            users[line.name] = User(line.name, rules).with_rules(changes, rules)
        except RuleError as error:
            rule = error.rule.decode("utf-8", "replace")
            name = line.name.decode("utf-8", "replace")
            reason = f"Error loading ACL rule '{rule}' for the user named '{name}': {error}"
            raise AclError(reason) from None
    return users
