"""The `loadmodule` lines of Redis Stack and Redis 8, whose modules are built in."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.node.server.config.config import DIRECTIVES
from shoal.node.server.config.directive_types import NO_EFFECT, DirectiveError

REDIS_8_PREFIXES = ("bf-", "cf-", "ts-", "search-", "vset-")
"""The directives of Redis 8's own modules have no dot."""

_PREFIXES = {
    "rejson": "json",
    "redisbloom": "bf",
    "redistimeseries": "ts",
    "redisearch": "search",
    "rediscompat": "",
}
"""The files of the modules, and how their directives begin."""
_OLD_NAMES = {"tschunktype": "ts-encoding", "searchmaxexpansions": "search-max-prefix-expansions"}
_SKIPPED = ("redisgears",)
"""Redis Stack's own configuration loads it, although few applications use it."""


def module_options(path: str, arguments: Sequence[str]) -> Iterator[tuple[str, str | None]]:
    """Yield the directive and the value that each of a module's options stands for.

    What has no effect comes with None. Raises DirectiveError for a module that is not built in.
    """
    module = path.rpartition("/")[2].partition(".")[0].lower().removeprefix("lib")
    if module in _SKIPPED:
        yield f"loadmodule {module}", None
        return
    if module not in _PREFIXES:
        raise DirectiveError("Modules are compiled for Redis and cannot be loaded")
    effective = (name for name, each in DIRECTIVES.items() if not each.caveat.startswith(NO_EFFECT))
    names = {_letters(name): name for name in effective if name.startswith(REDIS_8_PREFIXES)} | _OLD_NAMES
    rest = iter(arguments)
    unknown = []
    for option in rest:  # RETENTION_POLICY is ts-retention-policy
        name = names.get(_PREFIXES[module] + _letters(option)) or names.get(_letters(option))
        if name is None:
            unknown.append(option)
        else:
            yield name, next(rest, "")
    if unknown:
        yield f"loadmodule {module} {' '.join(unknown)}", None


def _letters(name: str) -> str:
    return name.lower().replace("-", "").replace("_", "")
