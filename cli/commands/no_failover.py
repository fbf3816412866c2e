"""Keeps a replica from being elected while a command relies on its role."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import trio

from shoal.cli.errors import CliError
from shoal.cli.local.journal import Journal
from shoal.cli.network.client import Client, Credentials, connected

_DIRECTIVE = "cluster-replica-no-failover"
_UNDO_SECONDS = 2.0


@asynccontextmanager
async def without_failover(link: Client, node_id: str, credentials: Credentials) -> AsyncIterator[None]:
    """Set `cluster-replica-no-failover` during the block, unless the server refuses CONFIG.

    If the tool is killed, the journal lets the next run tell this change from the user's own setting.
    """
    journal = Journal("no-failover", [node_id])
    (setting,) = await link.call_many([("CONFIG", "GET", _DIRECTIVE)])
    is_off = isinstance(setting, list) and setting[1:] == [b"no"]
    if not (is_off or journal.read(bool)):
        yield
        return
    journal.save(True)
    try:
        await link.call_many([("CONFIG", "SET", _DIRECTIVE, "yes")])
        yield
    finally:
        # Ctrl-C may have cut off a call on `link`.
        with trio.move_on_after(_UNDO_SECONDS, shield=True), suppress(CliError):
            async with connected(link.address, credentials) as new_link:
                await new_link.call("CONFIG", "SET", _DIRECTIVE, "no")
                journal.delete()
