"""Reads `pytest.mark.shoal`."""

from __future__ import annotations

from dataclasses import dataclass, field, fields, replace

import pytest

from shoal.cli.embedded.directives import Config


@dataclass(frozen=True)
class Marker:
    """The arguments of the marker. The defaults describe a test that has none."""

    primaries: int = 3
    replicas: int | None = None
    witnesses: int = 0
    durable: bool = False
    password: str | None = None
    config: Config = field(default_factory=dict, hash=False)

    def for_server(self) -> Marker:
        """Leave out what only a cluster has."""
        return Marker(password=self.password, config=self.config)


def read_marker(item: pytest.Item) -> Marker:
    """Merge the markers of a test, its class and its module. The closest one wins."""
    marker = Marker()
    for mark in reversed(list(item.iter_markers("shoal"))):
        names = [each.name for each in fields(Marker)]
        if mark.args or mark.kwargs.keys() - names:
            pytest.fail(f"{item.name}: pytest.mark.shoal takes only {'=, '.join(names)}=", pytrace=False)
        config = {**marker.config, **(mark.kwargs.get("config") or {})}
        marker = replace(replace(marker, **mark.kwargs), config=config)
    return marker
