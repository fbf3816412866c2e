"""The first half of a slot migration, for `Cluster.migrating`."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.embedded.errors import Error
from shoal.cli.embedded.process import REPLY_TIMEOUT, NodeProcess
from shoal.cli.network.addresses import LOCAL_HOST


def open_slot(slot: int, source: NodeProcess, target: NodeProcess, keys: Sequence[str | bytes]) -> None:
    """Mark a slot as migrating, and move these of its keys to the target. Raises Error."""
    target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
    try:
        source.call("CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
    except Error:  # for example, it is the home slot of a whole database
        target.call("CLUSTER", "SETSLOT", slot, "STABLE")
        raise
    login = ("AUTH", target.password) if target.password else ()
    timeout_ms = round(REPLY_TIMEOUT * 1000)
    source.call("MIGRATE", LOCAL_HOST, target.port, "", 0, timeout_ms, *login, "KEYS", *keys)
