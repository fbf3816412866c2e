"""An ACL user: its flags, passwords and selectors."""

from __future__ import annotations

import hmac
from collections.abc import Sequence
from hashlib import sha256

from shoal.node.server.acl.catalog import Catalog
from shoal.node.server.acl.selectors import RuleError, Selector, split_selector
from shoal.support.lazy_dataclasses import dataclass

DEFAULT = b"default"
_NO_SUCH_PASSWORD = "The password you are trying to remove from the user does not exist"
_NO_DIGEST = (
    "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
)
_DIGITS = frozenset(b"0123456789abcdef")


@dataclass(slots=True)
class RuleContext:
    """The server state that the meaning of a rule depends on."""

    catalog: Catalog
    all_channels: bool
    """`acl-pubsub-default allchannels`: whether a new user may use every channel."""


class User:
    """One user. Passwords are kept as their SHA-256 digests only."""

    def __init__(self, name: bytes, rules: RuleContext) -> None:
        self.name = name
        self.enabled = False
        self.needs_no_password = False
        self.sanitizes = True
        """Only stored and reported. Payloads are always checked."""
        self.passwords: dict[str, None] = {}
        self.selectors = [Selector(all_channels=rules.all_channels)]
        self.is_limited = True
        """Whether anything is forbidden. Cached because every session reads it."""
        self.compiled: object = None
        """The compiled dispatcher's copy of the selectors. Every change of the rules drops it."""

    @property
    def root(self) -> Selector:
        """The selector that rules outside parentheses apply to."""
        return self.selectors[0]

    @property
    def is_open(self) -> bool:
        """Whether clients can be this user without a password."""
        return self.enabled and self.needs_no_password

    def accepts(self, password: bytes) -> bool:
        """Whether the user is enabled and the password is valid."""
        if not self.enabled:
            return False
        digest = digest_of(password)
        is_valid = self.needs_no_password
        for own in self.passwords:  # all are compared in constant time, so the duration reveals nothing
            is_valid |= hmac.compare_digest(digest, own)
        return is_valid

    def accepts_all_of(self, other: User) -> bool:
        """Whether every password of another user is valid for this one.

        Given an earlier copy of this user, it tells whether a client that logged in then still could.
        """
        has_all = not other.needs_no_password and other.passwords.keys() <= self.passwords.keys()
        return self.enabled and (self.needs_no_password or has_all)

    def with_rules(self, changes: Sequence[bytes], rules: RuleContext) -> User:
        """Return a copy with the rules applied. A RuleError names the invalid rule."""
        user = User(self.name, rules)
        user.copy_from(self)
        for rule in changes:
            try:
                user._apply(rule, rules)
            except RuleError as error:
                error.rule = rule
                raise
        user._rules_changed()
        return user

    def copy_from(self, other: User) -> None:
        """Copy everything but the name from another user."""
        self.enabled = other.enabled
        self.needs_no_password = other.needs_no_password
        self.sanitizes = other.sanitizes
        self.passwords = dict(other.passwords)
        self.selectors = [selector.copy() for selector in other.selectors]
        self._rules_changed()

    def _rules_changed(self) -> None:
        self.is_limited = not any(selector.is_unlimited for selector in self.selectors)
        self.compiled = None

    @property
    def flags(self) -> list[bytes]:
        """The rules that are neither passwords nor permissions."""
        flags = [b"on" if self.enabled else b"off"]
        if self.needs_no_password:
            flags.append(b"nopass")
        flags.append(b"sanitize-payload" if self.sanitizes else b"skip-sanitize-payload")
        return flags

    def _apply(self, rule: bytes, rules: RuleContext) -> None:
        """Apply one rule of ACL SETUSER. Those about commands, keys and channels go to the root selector."""
        arg = rule.lower()
        if arg in (b"on", b"off"):
            self.enabled = arg == b"on"
        elif arg in (b"sanitize-payload", b"skip-sanitize-payload"):
            self.sanitizes = arg == b"sanitize-payload"
        elif arg in (b"nopass", b"resetpass"):
            self.needs_no_password = arg == b"nopass"
            self.passwords = {}
        elif rule[:1] in (b">", b"#"):
            self.passwords[_digest_in(rule)] = None
            self.needs_no_password = False
        elif rule[:1] in (b"<", b"!"):
            digest = _digest_in(rule)
            if digest not in self.passwords:
                raise RuleError(_NO_SUCH_PASSWORD)
            del self.passwords[digest]
        elif rule[:1] == b"(" and rule[-1:] == b")":
            selector = Selector(all_channels=rules.all_channels)
            for inner in split_selector(rule):
                selector.apply(inner, rules.catalog)
            self.selectors.append(selector)
        elif arg == b"clearselectors":
            del self.selectors[1:]
        elif arg == b"reset":
            self.copy_from(User(self.name, rules))
            self.sanitizes = True
        elif rule:
            self.root.apply(rule, rules.catalog)


def default_user(rules: RuleContext) -> User:
    """Return the initial default user, which needs no password and may do everything."""
    return User(DEFAULT, rules).with_rules([b"+@all", b"~*", b"&*", b"on", b"nopass"], rules)


def digest_of(password: bytes) -> str:
    return sha256(password).hexdigest()


def _digest_in(rule: bytes) -> str:
    """Return the digest in a rule, or the digest of the password in it."""
    if rule[:1] in (b">", b"<"):
        return digest_of(rule[1:])
    if len(rule) != 65 or not _DIGITS.issuperset(rule[1:]):
        raise RuleError(_NO_DIGEST)
    return rule[1:].decode()


class UnmatchedParenthesis(Exception):  # noqa: N818
    """A selector has no closing parenthesis. The message is its first argument."""


def join_selectors(args: Sequence[bytes]) -> list[bytes]:
    """Join the arguments of each parenthesized selector into one rule."""
    rules: list[bytes] = []
    open_selector: bytes | None = None
    first_argument = b""
    for arg in args:
        if open_selector is None and arg[:1] == b"(" and arg[-1:] != b")":
            open_selector = first_argument = arg
        elif open_selector is not None:
            open_selector += b" " + arg
            if arg[-1:] == b")":
                rules.append(open_selector)
                open_selector = None
        else:
            rules.append(arg)
    if open_selector is not None:
        raise UnmatchedParenthesis(first_argument.decode("utf-8", "replace"))
    return rules
