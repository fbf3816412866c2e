"""Starts the observer for `shoal dashboard`, `top`, `why` and `events`."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager, suppress

from shoal.cli.errors import CliError
from shoal.cli.local.selection import folder_of_node
from shoal.cli.local.state import LocalCluster, require_state
from shoal.cli.network.addresses import LOCAL_HOST, Address
from shoal.cli.network.client import Credentials
from shoal.cli.observe.observer import Observer, observing


def watching(
    seed: Address, credentials: Credentials, *, with_traffic: bool = False
) -> AbstractAsyncContextManager[Observer]:
    return observing(seed, credentials, with_traffic=with_traffic, local=local_nodes(seed))


def local_nodes(seed: Address) -> list[Address]:
    """The nodes that `shoal logs` and `shoal restart` can find, if the seed is one of them."""
    return [seed, *cluster.addresses] if (cluster := local_cluster(seed)) else []


def local_cluster(seed: Address) -> LocalCluster | None:
    with suppress(CliError):
        cluster = require_state(folder_of_node(seed.port))
        if Address(LOCAL_HOST if seed.host == "localhost" else seed.host, seed.port) in cluster.addresses:
            return cluster
    return None
