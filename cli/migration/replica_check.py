"""Check that a node's replicas are in sync before it gets keys with MIGRATE.

How it arises: the source deletes a key as soon as the target has it in memory.
Why it matters: if no replica of the target has it either, a crash there loses a key that was replicated and
saved long ago. An atomic migration would refuse to start.
The rule: wait for the replicas, and then fail, unless the operator has asked for `--key-by-key`.
"""

from __future__ import annotations

import re

import trio

from shoal.cli.console.output import text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError
from shoal.cli.migration.progress import ProgressDisplay
from shoal.cli.network.client import Client
from shoal.cli.topology.views import parse_cluster_nodes

KEY_BY_KEY_ADVICE = (
    "Remove that cause and run this again. With --key-by-key the tool goes on without this protection, "
    "and a crash of the target can then lose the moved keys"
)

_POLL_SECONDS = 0.2
_MAX_SILENCE_SECONDS = 3
"""A replica acknowledges its offset every second."""
_ONLINE_REPLICA = re.compile(r"^slave\d+:.*\bstate=online\b.*\blag=(\d{1,12})", re.MULTILINE)


async def require_synced_replicas(target: Client, progress: ProgressDisplay, timeout: float) -> None:
    """Wait until all replicas that are not marked FAIL are in sync. Raises CliError after `timeout`."""
    deadline = trio.current_time() + timeout
    has_warned = False
    while missing := await _count_unsynced_replicas(target):
        problem = f"{target.address} has {count(missing, 'replica')} out of sync"
        if trio.current_time() >= deadline:
            raise CliError(f"{problem}. {KEY_BY_KEY_ADVICE}")
        if not has_warned:
            progress.warn(f"{problem}. Waiting for up to {timeout:g} s.")
            has_warned = True
        await trio.sleep(_POLL_SECONDS)


async def _count_unsynced_replicas(primary: Client) -> int:
    """Count the working replicas that lack a live link. Returns 0 if our user may not ask."""
    nodes, info = await primary.call_many([("CLUSTER", "NODES"), ("INFO", "replication")])
    if not (isinstance(nodes, bytes) and isinstance(info, bytes)):
        return 0
    entries = parse_cluster_nodes(text_of(nodes))
    own_ids = {entry.id for entry in entries if entry.is_myself}
    working = [entry for entry in entries if entry.primary_id in own_ids and "fail" not in entry.flags]
    live = [lag for lag in _ONLINE_REPLICA.findall(text_of(info)) if int(lag) <= _MAX_SILENCE_SECONDS]
    return max(len(working) - len(live), 0)
