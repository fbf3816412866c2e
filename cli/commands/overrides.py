"""Changes a directive of a node while a command relies on that."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import NamedTuple

import trio

from shoal.cli.errors import CliError
from shoal.cli.local.journal import Journal
from shoal.cli.network.client import Client, Credentials, connected

_UNDO_SECONDS = 2.0


class Override(NamedTuple):
    journal: str
    directive: str
    usual: str
    temporary: str


NO_FAILOVER = Override("no-failover", "cluster-replica-no-failover", "no", "yes")
"""Keeps a replica from being elected."""
STAY_IN_SHARD = Override("stay-in-shard", "cluster-allow-replica-migration", "yes", "no")
"""Keeps a node from following its shard's last slot, and from copying the data of the new owner."""


@asynccontextmanager
async def overriding(
    override: Override, link: Client, node_id: str, credentials: Credentials
) -> AsyncIterator[None]:
    """Apply an override during the block, unless the server refuses CONFIG.

    If the tool is killed, the journal lets the next run tell this change from the user's own setting.
    """
    journal = Journal(override.journal, [node_id])
    (setting,) = await link.call_many([("CONFIG", "GET", override.directive)])
    is_usual = isinstance(setting, list) and setting[1:] == [override.usual.encode()]
    if not (is_usual or journal.read(bool)):
        yield
        return
    journal.save(True)
    try:
        await link.call_many([("CONFIG", "SET", override.directive, override.temporary)])
        yield
    finally:
        # Ctrl-C may have cut off a call on `link`.
        with trio.move_on_after(_UNDO_SECONDS, shield=True), suppress(CliError):
            async with connected(link.address, credentials) as new_link:
                await new_link.call("CONFIG", "SET", override.directive, override.usual)
                journal.delete()
