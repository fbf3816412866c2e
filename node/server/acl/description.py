"""Formats a user as rules that recreate it, for ACL LIST, ACL SAVE and CONFIG REWRITE."""

from __future__ import annotations

from shoal.node.server.acl.selectors import Selector
from shoal.node.server.acl.users import User


def describe_line(user: User) -> bytes:
    """Return the `user` line."""
    passwords = [b"#" + digest.encode() for digest in user.passwords]
    root, *others = map(describe_selector, user.selectors)
    args = [b"user", user.name, *user.flags, *passwords, root, *[b"(%b)" % other for other in others]]
    return b" ".join(args)


def describe_selector(selector: Selector) -> bytes:
    channels = (
        selector.channel_rules if selector.all_channels else [b"resetchannels", *selector.channel_rules]
    )
    return b" ".join([*selector.key_rules, *channels, *selector.full_command_rules])
