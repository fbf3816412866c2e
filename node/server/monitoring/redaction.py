"""Hides passwords in the commands that MONITOR and the command logs show."""

from __future__ import annotations

from shoal.node.resp.parser import Arguments
from shoal.node.server.config.config import DIRECTIVES

REDACTED = b"(redacted)"


def redacted(argv: Arguments) -> Arguments:
    """Return the arguments with all secrets replaced."""
    name = argv[0].upper()
    if name in (b"AUTH", b"SHARED-SYNC"):
        hidden = list(range(1, len(argv)))
    elif name in (b"HELLO", b"MIGRATE"):
        hidden = _after_auth(argv)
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


def _after_auth(argv: Arguments) -> list[int]:
    for position, argument in enumerate(argv):
        if argument.upper() in (b"AUTH", b"AUTH2"):
            count = 1 if argv[0].upper() == b"MIGRATE" and argument.upper() == b"AUTH" else 2
            return [at for at in range(position + 1, position + 1 + count) if at < len(argv)]
    return []


def _is_sensitive(name: bytes) -> bool:
    directive = DIRECTIVES.get(name.lower().decode("utf-8", "replace"))
    return directive is not None and directive.sensitive
