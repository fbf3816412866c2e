"""A node's own reasons not to serve, from INFO reasons. The tool need not know one to report it. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import count, takewhile
from typing import NamedTuple


class Reason(NamedTuple):
    name: str
    stops: str
    text: str
    cure: str

    @property
    def stops_clients(self) -> bool:
        return self.stops not in ("rollout", "upkeep")

    def about(self, node: object) -> str:
        states = {"keys": "serves no keys", "rollout": "is not ready"}
        return f"{node} {states.get(self.stops, 'is not in full service')}: {self.text}."


def reasons_in(fields: Mapping[str, str]) -> list[Reason]:
    if "reasons" not in fields:
        return list(_of_earlier_release(fields))
    numbers = takewhile(lambda number: f"reason{number}_name" in fields, count())
    return [Reason(*(fields.get(f"reason{n}_{part}", "") for part in Reason._fields)) for n in numbers]


def _of_earlier_release(fields: Mapping[str, str]) -> Iterator[Reason]:
    """Shoal 0.3 has these in CLUSTER INFO."""
    if obstacle := fields.get("cluster_founding_obstacle"):
        cure = "Remove that obstacle. The node then founds a cluster, or joins one, by itself."
        if "CLUSTER LEAVE" in obstacle:
            cure = "Stop it. To use it again, send it CLUSTER RESET HARD."
        yield Reason("no-cluster-yet", "keys", f"outside any cluster: {obstacle}", cure)
    elif cure := fields.get("cluster_layout_obstacle", "").partition(" was forgotten, and ")[2]:
        yield Reason("forgotten", "keys", "the cluster has forgotten this node", f"It {cure}.")
    elif fields.get("cluster_shared_state") == "catching-up" and fields.get("cluster_size") != "0":
        cure = "Its log names the nodes. Start them, open their client ports, or correct masterauth."
        yield Reason("catching-up", "keys", "catching up with the shared state", cure)
