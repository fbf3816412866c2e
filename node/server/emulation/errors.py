"""Each emulated release's wording for a command that it does not know. Libraries match these texts.

A release `is_rebranded` if its replies no longer name Redis, as from Valkey 8.0 on.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.node.commands.spec import CommandSpec
from shoal.node.resp.replies import quoted
from shoal.support.releases import Release

_MAX_QUOTED_LENGTH = 128


def _is_redis_6(release: Release) -> bool:
    return release.series < (7, 0)


def unknown_command(release: Release, argv: Sequence[bytes]) -> bytes:
    """Return the release's error for an unknown command, which quotes the start of its arguments."""
    name_format, argument_format = (b"`%b`", b"`%b`, ") if _is_redis_6(release) else (b"'%b'", b"'%b' ")
    shown = b""
    for argument in argv[1:]:
        if len(shown) >= _MAX_QUOTED_LENGTH:
            break
        shown += argument_format % quoted(argument)[: _MAX_QUOTED_LENGTH - len(shown)]
    error = b"ERR unknown command " + name_format % quoted(argv[0])[:_MAX_QUOTED_LENGTH]
    if not shown and not release.is_valkey and release.series >= (8, 4):
        return error
    return error + b", with args beginning with: " + shown


def unknown_subcommand(release: Release, argv: Sequence[bytes]) -> bytes:
    problem = b"Unknown subcommand or wrong number of arguments for"
    if not _is_redis_6(release):
        problem = b"unknown subcommand"
    return b"ERR %b '%b'. Try %b HELP." % (problem, quoted(argv[1]), quoted(argv[0].upper()))


def unknown_in_script(release: Release) -> str:
    if release.is_rebranded:
        return "ERR Unknown command called from script"
    return f"ERR Unknown Redis command called from {'Lua script' if _is_redis_6(release) else 'script'}"


def wrong_arity(release: Release, spec: CommandSpec, in_script: bool) -> str:
    if not in_script:
        return f"ERR wrong number of arguments for '{spec.full_name}' command"
    place = "From Lua script" if _is_redis_6(release) else "from script"
    return f"ERR Wrong number of args calling {'' if release.is_rebranded else 'Redis '}command {place}"
