"""Reports what keeps this node from full service, such as a full disk, to the probes, INFO and the log."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.cluster.effects import Level
from shoal.cluster.slot_sets import ranges_of
from shoal.node.server.conditions.condition import Condition, ServerParts, render
from shoal.node.server.conditions.table import CONDITIONS

INFO_VERSION = 2
"""Tells tools that they need not infer conditions from other fields, as they must for Redis."""
LOG_INTERVAL_MS = 2000
"""How often the log samples the conditions. Most clear sooner, and are not worth a line."""


def active_conditions(server: ServerParts) -> Iterator[tuple[Condition, str]]:
    """Yield each active condition with its message, causes first."""
    server.gates.closed_now()  # refreshes the count of good replicas
    for condition in CONDITIONS:
        if message := condition.describe(server):
            yield condition, message


def info_lines(server: ServerParts) -> str:
    """Return the body of INFO's section `reasons`."""
    active = list(active_conditions(server))
    lines = [f"reasons:{len(active)}", f"reasons_version:{INFO_VERSION}"]
    for number, (condition, message) in enumerate(active):
        fields = {
            "name": condition.code,
            "stops": condition.stops,
            "text": message,
            "cure": render(condition.remedy, server),
            "nodes": " ".join(sorted(condition.nodes(server))),
            "slots": " ".join(f"{first}-{last}" for first, last in ranges_of(condition.slots(server))),
            "command": condition.command,
        }
        for name, value in fields.items():
            single_line = " ".join(value.split())
            lines.append(f"reason{number}_{name}:{single_line}")
    return "".join(f"{line}\r\n" for line in lines)


class ConditionLog:
    """Logs a condition once two samples in a row have shown it, and again when it has cleared."""

    def __init__(self, server: ServerParts) -> None:
        self._server = server
        self._next_sample_ms = 0
        self._is_logged: dict[Condition, bool] = {}
        """Has an entry for each condition of the last sample."""

    def tick(self, steady_ms: int) -> None:
        """Log each condition that has lasted for two samples in a row, and later its end."""
        if steady_ms < self._next_sample_ms:
            return
        self._next_sample_ms = steady_ms + LOG_INTERVAL_MS
        active = dict(active_conditions(self._server))
        for condition, is_logged in self._is_logged.items():
            if condition in active and not is_logged:
                remedy = render(condition.remedy, self._server)
                self._log(f"Not in full service ({condition.code}): {active[condition]}. {remedy}")
            elif is_logged and condition not in active:
                self._log(f"Condition cleared ({condition.code}).")
        self._is_logged = {condition: condition in self._is_logged for condition in active}

    def _log(self, text: str) -> None:
        self._server.context.log(Level.NOTICE, text)
