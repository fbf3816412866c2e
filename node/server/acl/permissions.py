"""Decides whether a user may run a command with given arguments."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from enum import IntEnum
from functools import cache, cached_property
from typing import NamedTuple

from shoal.node.commands.spec import CommandSpec, Flag, KeyUse
from shoal.node.dataset.algorithms.glob import compile_glob, glob_match
from shoal.node.server.acl.catalog import Catalog
from shoal.node.server.acl.selectors import Access, Selector
from shoal.node.server.acl.users import User

EVERY_KEY = b"*"
KEY_DENIED = "NOPERM No permissions to access a key"
_OPEN_ENDED = re.compile(rb"(?: \\. | \[ \^?+ (?: \\. | [^]]-. | [^]] )*+ ] | [^[\\] )* \*", re.S | re.X)
"""Matches a pattern whose last byte is a wildcard star: not escaped, and not in an unclosed class."""

KeyTest = Callable[[bytes], bool]


class Reason(IntEnum):
    """Why access was denied. If selectors differ, the greatest reason is reported."""

    COMMAND = 1
    KEY = 2
    AUTH = 3
    CHANNEL = 4
    TLS_CERT = 5

    @property
    def label(self) -> str:
        """The name in INFO's `acl_access_denied_` fields and in error messages."""
        return {Reason.COMMAND: "cmd"}.get(self, self.name.lower())


class Denial(NamedTuple):
    """The reason for a denial, and the position of the offending argument."""

    reason: Reason
    position: int = 0

    def text(self, user: User, spec: CommandSpec, argv: Sequence[bytes] = ()) -> bytes:
        """Return the error message. It names the key or channel only if `argv` is given."""
        opening = b"User %b has no permissions to " % user.name
        kind = self.reason.label.encode()
        if self.reason is Reason.COMMAND:
            return opening + b"run the '%b' command" % spec.full_name.encode()
        if argv:
            return opening + b"access the '%b' %b" % (argv[self.position], kind)
        return b"No permissions to access a " + kind


class AccessRequest:
    """A command with its arguments, and the permissions that it needs."""

    def __init__(self, spec: CommandSpec, argv: Sequence[bytes], catalog: Catalog) -> None:
        self.spec = spec
        self.argv = argv
        self.bit = catalog.bit(spec)

    @cached_property
    def keys(self) -> list[tuple[int, Access]]:
        """The position of each key, and the access that it needs."""
        return [(position, needed_access(use)) for position, use in self.spec.key_uses(self.argv)]

    def denied_by(self, selector: Selector) -> Denial | None:
        """Return why a selector denies the request, or None if it allows it."""
        if not (selector.all_commands or self.is_command_allowed_by(selector)):
            return Denial(Reason.COMMAND)
        if self.spec.keys and not selector.all_keys:
            for position, access in self.keys:
                if not allows_key(selector, self.argv[position], access):
                    return Denial(Reason.KEY, position)
        channels = self.spec.channels
        if channels is not None and not selector.all_channels:
            for position in channels.positions(self.argv):
                if not allows_channel(selector, self.argv[position], is_pattern=channels.are_patterns):
                    return Denial(Reason.CHANNEL, position)
        return None

    def is_command_allowed_by(self, selector: Selector) -> bool:
        """Whether a selector allows the command, or at least its first argument.

        Logging in is always allowed.
        """
        if selector.commands & self.bit or self.spec.flags & Flag.NO_AUTH:
            return True
        allowed = selector.first_arguments.get(self.spec.full_name, ())
        return len(self.argv) > 1 and self.argv[1].lower() in [arg.lower() for arg in allowed]


def denial(user: User, request: AccessRequest) -> Denial | None:
    """Return why a user may not run a request, or None if any selector allows it.

    The reported denial comes from the selector that passed the most checks.
    """
    worst = Denial(Reason.COMMAND)
    for selector in user.selectors:
        refused = request.denied_by(selector)
        if refused is None:
            return None
        worst = max(worst, refused)
    return worst


def may_read_every_key(user: User, request: AccessRequest) -> bool:
    """Whether a single selector allows both the request and reading all keys."""
    return any(
        request.denied_by(selector) is None
        and (selector.all_keys or bool(selector.keys.get(b"*", 0) & Access.READ))
        for selector in user.selectors
    )


def key_patterns(user: User, request: AccessRequest, access: Access) -> list[bytes]:
    """Return the patterns of the keys that a command may use although they are not among its arguments."""
    patterns = []
    for selector in user.selectors:
        if selector.all_commands or request.is_command_allowed_by(selector):
            if selector.all_keys:
                return [EVERY_KEY]
            patterns += [pattern for pattern, given in selector.keys.items() if access in given]
    return patterns


def key_test(patterns: Sequence[bytes], also: KeyTest | None) -> KeyTest | None:
    """Return a test for the keys that match one of the patterns and pass `also`, or None if all do."""
    if EVERY_KEY in patterns:
        return also
    matchers = list(map(compile_glob, patterns))
    if len(matchers) == 1 and also is None:
        return matchers[0]
    return lambda key: any(matches(key) for matches in matchers) and (also is None or also(key))


def permits_all(patterns: Sequence[bytes], prefixes: Sequence[bytes]) -> bool:
    """Whether the patterns match every key that has one of the prefixes.

    A pattern that ends with a star matches all that begins with a text that it matches.
    """
    if EVERY_KEY in patterns:
        return True
    open_ended = [each for each in patterns if _OPEN_ENDED.fullmatch(each)]
    return all(any(glob_match(pattern, prefix) for pattern in open_ended) for prefix in prefixes)


@cache
def needed_access(use: KeyUse) -> Access:
    """Return the permission for a use of a key. Testing for existence needs neither READ nor WRITE."""
    access = Access(0)
    if use & KeyUse.ACCESS:
        access |= Access.READ
    if use & (KeyUse.INSERT | KeyUse.DELETE | KeyUse.UPDATE):
        access |= Access.WRITE
    return access


def allows_key(selector: Selector, key: bytes, access: Access) -> bool:
    """Whether a pattern grants `access` to the key. If `access` is empty, any matching pattern is enough."""
    return any(access in given and glob_match(pattern, key) for pattern, given in selector.keys.items())


def allows_channel(selector: Selector, channel: bytes, *, is_pattern: bool) -> bool:
    """Whether a channel is allowed. A subscription pattern must equal one of the allowed patterns."""
    if is_pattern:
        return channel in selector.channels
    return any(glob_match(pattern, channel) for pattern in selector.channels)
