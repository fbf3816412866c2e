"""Formats a user as rules that recreate it, for ACL LIST, ACL SAVE and CONFIG REWRITE."""

from __future__ import annotations

from shoal.node.server.acl.selectors import Selector
from shoal.node.server.acl.users import User


def describe_line(user: User) -> bytes:
    """Return the `user` line."""
    return b" ".join([b"user", user.name, *describe_rules(user)])


def describe_rules(user: User) -> list[bytes]:
    passwords = [b"#" + digest.encode() for digest in user.passwords]
    return [*user.flags, *passwords, *describe_permissions(user)]


def describe_permissions(user: User) -> list[bytes]:
    """Return the rules about keys, channels and commands. Each selector but the root is in parentheses."""
    others = [b"(%b)" % describe_selector(selector) for selector in user.selectors[1:]]
    return [*_rules_of(user.root), *others]


def describe_selector(selector: Selector) -> bytes:
    return b" ".join(_rules_of(selector))


def _rules_of(selector: Selector) -> list[bytes]:
    """A selector's rules.

    Restricted channels start with `resetchannels`, whatever `acl-pubsub-default` is.
    """
    channels = (
        selector.channel_rules if selector.all_channels else [b"resetchannels", *selector.channel_rules]
    )
    return [*selector.key_rules, *channels, *selector.full_command_rules]
