"""The sections that plug-ins add to INFO. They are named and chosen like those of Redis's modules."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.node.commands.call import Call
from shoal.node.server.config.extensions import INFO_FUNCTIONS

_ONE_LINE = str.maketrans("\r\n", "__")
_ONE_NAME = str.maketrans("\r\n:", "___")


def plug_in_sections(call: Call, wanted: Iterable[str]) -> Iterator[str]:
    """Yield the plug-ins' sections that are asked for by name, by prefix, or by `modules` or `everything`."""
    words = set(map(str.lower, wanted))
    for prefix, function in INFO_FUNCTIONS.items():
        wants_all = not words.isdisjoint(("modules", "everything", prefix))
        if not (wants_all or any(word.startswith(f"{prefix}_") for word in words)):
            continue
        for section, fields in function(call).items():
            if wants_all or f"{prefix}_{section}".lower() in words:
                lines = [f"# {prefix}_{section}"]
                lines += [f"{prefix}_{name.translate(_ONE_NAME)}:{value}" for name, value in fields.items()]
                yield "".join(f"{line.translate(_ONE_LINE)}\r\n" for line in lines)
