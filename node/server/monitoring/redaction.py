"""Hides passwords in the commands that MONITOR and the command logs show."""

from __future__ import annotations

from collections.abc import Mapping

from shoal.node.resp.parser import Arguments
from shoal.node.server.config.config import DIRECTIVES

REDACTED = b"(redacted)"


def redacted(argv: Arguments) -> Arguments:
    """Return the arguments with all secrets replaced."""
    name = argv[0].upper()
    if name in (b"AUTH", b"SHARED-SYNC"):
        hidden = list(range(1, len(argv)))
    elif name == b"HELLO":
        hidden = _credentials(argv, {b"AUTH": 2})
    elif name == b"MIGRATE":
        hidden = _credentials(argv, {b"AUTH": 1, b"AUTH2": 2})
    elif name == b"CLUSTER" and len(argv) > 1 and argv[1].upper() == b"MIGRATESLOTS":
        hidden = [at for at in range(2, len(argv)) if b"AUTH" in (argv[at - 1].upper(), argv[at - 2].upper())]
    elif name == b"ACL" and len(argv) > 2 and argv[1].upper() == b"SETUSER":
        hidden = list(range(2, len(argv)))
    elif len(argv) > 3 and (name, argv[1].upper()) in ((b"CONFIG", b"SET"), (b"CLUSTER", b"CONFIG-SET")):
        hidden = [at + 1 for at in range(2, len(argv) - 1, 2) if _is_sensitive(argv[at])]
    else:
        return argv
    shown = list(argv)
    for position in hidden:
        shown[position] = REDACTED
    return shown


def _credentials(argv: Arguments, operands: Mapping[bytes, int]) -> list[int]:
    """Return the positions of the `operands` of each login option.

    Any argument that is spelled like such an option counts, so that a syntax error hides a password too.
    """
    hidden: list[int] = []
    for position in range(1, len(argv)):
        count = operands.get(argv[position].upper(), 0)
        hidden += range(position + 1, min(position + 1 + count, len(argv)))
    return hidden


def _is_sensitive(name: bytes) -> bool:
    directive = DIRECTIVES.get(name.lower().decode("utf-8", "replace"))
    return directive is not None and directive.sensitive
