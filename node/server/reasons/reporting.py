"""The reasons that hold now, for the probes, INFO and the log."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.cluster.effects import Level
from shoal.node.server.reasons.reason import Parts, Reason, spell
from shoal.node.server.reasons.table import REASONS

LOG_AFTER_MS = 2000
"""Most reasons pass sooner, and are not worth a line."""


def current(parts: Parts) -> Iterator[tuple[Reason, str]]:
    parts.gates.closed_now()  # counts the good replicas
    return ((reason, text) for reason in REASONS if (text := reason.describe(parts)))


def info_lines(parts: Parts) -> str:
    found = list(current(parts))
    lines = [f"reasons:{len(found)}"]
    for number, (reason, text) in enumerate(found):
        fields = {"name": reason.name, "stops": reason.stops, "text": text, "cure": spell(reason.cure, parts)}
        lines += [f"reason{number}_{name}:{' '.join(value.split())}" for name, value in fields.items()]
    return "".join(f"{line}\r\n" for line in lines)


class ReasonLog:
    """Logs a reason once it has been seen twice in a row, and again when it has ended."""

    def __init__(self, parts: Parts) -> None:
        self._parts, self._next_ms = parts, 0
        self._is_logged: dict[Reason, bool] = {}

    def tick(self, steady_ms: int) -> None:
        if steady_ms < self._next_ms:
            return
        parts, before, now = self._parts, self._is_logged, dict(current(self._parts))
        self._next_ms, self._is_logged = steady_ms + LOG_AFTER_MS, {each: each in before for each in now}
        for reason, is_logged in before.items():
            if reason in now and not is_logged:
                text = f"Not in full service ({reason.name}): {now[reason]}. {spell(reason.cure, parts)}"
                parts.context.log(Level.NOTICE, text)
            elif is_logged and reason not in now:
                parts.context.log(Level.NOTICE, f"A reason not to serve has ended ({reason.name}).")
