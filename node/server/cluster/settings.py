"""Turns directives into the settings of the cluster state machine."""

from __future__ import annotations

from shoal.cluster.settings import ClusterSettings
from shoal.node.server.config.config import DIRECTIVES, Config

BUS_PORT_OFFSET = 10000

_FIELDS = {directive: directive.cluster_field for directive in DIRECTIVES.values() if directive.cluster_field}

CLUSTER_DIRECTIVES = (
    "cluster-announce-port",
    "cluster-announce-bus-port",
    *(directive.name for directive in _FIELDS),
)
"""The directives that `apply_config` copies."""


def bus_port_of(config: Config) -> int:
    """The port the bus listens on."""
    return config.cluster_port or config.port + BUS_PORT_OFFSET


def apply_config(config: Config, settings: ClusterSettings) -> ClusterSettings:
    """Update `settings` and return it. Announced ports take precedence over listening ports."""
    for directive, field in _FIELDS.items():
        setattr(settings, field, config.value(directive))
    settings.tcp_port = config.cluster_announce_port or config.port
    settings.bus_port = config.cluster_announce_bus_port or bus_port_of(config)
    return settings
