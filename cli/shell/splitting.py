"""Split DEL, MGET, MSET and the like by slot, as the plain port does. Each part is atomic by itself."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from shoal.cli.network.blocking import Frame
from shoal.cli.shell.router import Request, Router
from shoal.cluster.slots import key_slot

_ARGUMENTS_PER_KEY = {b"DEL": 1, b"UNLINK": 1, b"EXISTS": 1, b"TOUCH": 1, b"MGET": 1, b"MSET": 2}


def can_split(command: Sequence[bytes]) -> bool:
    step = _ARGUMENTS_PER_KEY.get(command[0].upper())
    return step is not None and len(command) > 1 and (len(command) - 1) % step == 0


def run_split(router: Router, command: Sequence[bytes]) -> Frame:
    """Run one part for each slot on an idle router, and return the merged reply."""
    name = command[0].upper()
    step = _ARGUMENTS_PER_KEY[name]
    parts: defaultdict[int, list[bytes]] = defaultdict(list)
    for position in range(1, len(command), step):
        parts[key_slot(command[position])] += command[position : position + step]
    for slot, arguments in parts.items():
        router.add(Request([[name, *arguments]], arguments[::step], slot, is_barrier=True))
    results = [(request.keys, reply) for request, (reply,) in router.run()]

    errors = [reply for _, reply in results if reply.is_error]
    if len(errors) == len(results):
        return errors[0]
    if errors:
        extent = f" (it ran for {len(results) - len(errors)} of {len(results)} slots)"
        return Frame("-", errors[0].data + extent.encode())
    if name == b"MSET":
        return Frame("+", b"OK")
    if name == b"MGET":
        values: dict[bytes, Frame] = {}
        for keys, reply in results:
            values.update(zip(keys, reply.items, strict=False))
        return Frame("*", items=tuple(values.get(key, Frame("_")) for key in command[1:]))
    return Frame(":", b"%d" % sum(reply.integer for _, reply in results))
