"""Reads `pytest.mark.shoal`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Any

import pytest

from shoal.cli.embedded.directives import Config


@dataclass(frozen=True)
class Marker:
    """The arguments of the marker. The defaults describe a test that has none."""

    primaries: int = 3
    replicas: int | None = None
    witnesses: int = 0
    durable: bool = False
    tls: bool | None = None
    """None stands for the choice of --shoal-tls."""
    password: str | None = None
    config: Config = field(default_factory=dict, hash=False)
    # These need no other server, so they also apply to that of --shoal-env.
    client: Mapping[str, Any] = field(default_factory=dict, compare=False)
    snapshot: Path | None = field(default=None, compare=False)
    follow_clock: bool = field(default=False, compare=False)

    def for_server(self) -> Marker:
        """Leave out what only a cluster has."""
        return replace(self, primaries=Marker.primaries, replicas=None, witnesses=0, durable=False)


def has_tls_option(config: pytest.Config) -> bool:
    """Whether --shoal-tls is given. Before conftest.py loads, pytest has only its preliminary options."""
    is_given_early = getattr(config.known_args_namespace, "shoal_tls", False)
    return bool(is_given_early or config.getoption("shoal_tls", False))


def read_marker(item: pytest.Item) -> Marker:
    """Merge the markers of a test, its class and its module. The closest one wins."""
    marker = Marker()
    for mark in reversed(list(item.iter_markers("shoal"))):
        names = [each.name for each in fields(Marker)]
        if mark.args or mark.kwargs.keys() - names:
            pytest.fail(f"{item.name}: pytest.mark.shoal takes only {'=, '.join(names)}=", pytrace=False)
        config = {**marker.config, **(mark.kwargs.get("config") or {})}
        client = {**marker.client, **(mark.kwargs.get("client") or {})}
        marker = replace(replace(marker, **mark.kwargs), config=config, client=client)
    if marker.tls == has_tls_option(item.config):  # so the server of unmarked tests will do
        marker = replace(marker, tls=None)
    if marker.snapshot is not None:
        marker = replace(marker, snapshot=item.config.rootpath / marker.snapshot)
    return marker
