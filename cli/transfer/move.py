"""The last step of `shoal cli --cluster import`: delete the copied keys from the source, as redis-cli does.

redis-cli deletes a key as soon as the target has it in memory, where a crash or a failover can lose it.
Here, a key goes only if it was copied before the target's replicas caught up and its primaries wrote their
files, and if the same primary still has it afterwards.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import trio

from shoal.cli.console.output import Printer
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.client import Client
from shoal.cli.tasks import POLL_SECONDS, with_grace_period
from shoal.cli.topology.discovery import read_info
from shoal.cli.transfer.arrivals import Arrivals
from shoal.cli.transfer.dataset import Dataset
from shoal.cli.transfer.deletion import compare_entries, delete_unchanged
from shoal.cli.transfer.importer import Importer
from shoal.cli.transfer.journal import Entry, Journal
from shoal.cli.transfer.key_copier import GRACE_SECONDS
from shoal.cli.transfer.scan import count_matching
from shoal.cli.transfer.selection import Selection

_ROUNDS = 3
_SAVE_ATTEMPTS = 3
_SAVING = ("rdb_bgsave_in_progress", "aof_rewrite_in_progress", "aof_rewrite_scheduled")
_REMEDY = "add --cluster-copy to keep the keys on the source."


async def require_movable(source: Dataset, target: Dataset) -> None:
    """Raise CliError if the source is a cluster, as redis-cli does, or if the target keeps no files."""
    if source.is_sharded:
        raise CliError(f"{source.cluster.seed} is a node of a cluster; {_REMEDY}")
    await target.reload()
    await target.on_primaries(_require_files)


async def _require_files(node: Client) -> None:
    if (await read_info(node, "persistence")).get("aof_enabled") == "1":
        return
    match await node.call_many([("CONFIG", "GET", "save")]):
        case [[_, bytes() as save_points]] if save_points:
            return
    raise CliError(
        f"{node.address} shows no AOF and no save points, so a crash could lose the moved keys",
        [f"Nothing was changed. Set appendonly or save there, or {_REMEDY}"],
    )


async def delete_from_source(
    importer: Importer,
    source: Dataset,
    target: Dataset,
    arrivals: Arrivals,
    selection: Selection,
    printer: Printer,
) -> None:
    """Delete the keys that are safe on the target, and report the others. Changed keys get a few rounds."""
    printer.line("*** Saving the target, and deleting the copied keys from the source")
    importer.journal.sync_each_change()
    for attempt in range(_ROUNDS):
        if attempt:
            await importer.send_again()
        await importer.confirm()
        if not any(importer.journal.batches()):
            break
        await target.wait_for_replicas()
        await target.on_primaries(_save)
        await _delete_saved(importer, source, target, arrivals)
    left = await count_matching(source, importer.transfer.source, selection)
    if left:
        printer.error(
            f"{source.cluster.seed} keeps {count(left, 'key')} that the target has not confirmed with their "
            "present values. Stop any application, and run this again."
        )


async def _save(node: Client) -> None:
    """Write all keys to the files that the node loads at a restart. A save under way may lack some."""
    for _ in range(_SAVE_ATTEMPTS):  # the node refuses if another save has just begun
        has_aof = (await _wait_for_saves(node)).get("aof_enabled") == "1"
        (reply,) = await node.call_many([("BGREWRITEAOF" if has_aof else "BGSAVE",)])
        if not isinstance(reply, ReplyError):
            break
        refusal = str(reply)
    else:
        raise ReplyError(f"{refusal} (saving {node.address})")
    info = await _wait_for_saves(node)
    if info.get("aof_last_bgrewrite_status" if has_aof else "rdb_last_bgsave_status") != "ok":
        raise CliError(f"{node.address} has failed to save its keys; see its log")


async def _wait_for_saves(node: Client) -> dict[str, str]:
    while True:
        info = await read_info(node, "persistence")
        if "1" not in map(info.get, _SAVING):
            return info
        await trio.sleep(POLL_SECONDS)


async def _delete_saved(importer: Importer, source: Dataset, target: Dataset, arrivals: Arrivals) -> None:
    journal = importer.journal

    async def find_safe(entries: Sequence[Entry]) -> dict[bytes, Entry]:
        exists = await arrivals.look_up([entry.key for entry in entries])
        if await arrivals.is_evicting():
            raise CliError("the target is full, so the source keeps its keys")
        incarnations = target.incarnations.values()
        return {each.key: each for each in entries if exists[each.key] and each.incarnation in incarnations}

    await target.reload()
    linked = {key for group in importer.linked for key in group}
    for entries in journal.batches():
        safe = await find_safe([entry for entry in entries if entry.key not in linked])
        groups = await source.split(list(safe))
        for keys in (*groups.small, *([key] for key in groups.large)):
            await with_grace_period(
                GRACE_SECONDS, partial(_delete, source, journal, [safe[key] for key in keys])
            )
    for group in importer.linked:  # all or none, so that a later import still finds their rules
        safe = await find_safe(list(journal.find(group).values()))
        unchanged, _ = await compare_entries(source, list(safe.values()))
        if len(unchanged) == len(group):
            await _delete(source, journal, unchanged)


async def _delete(source: Dataset, journal: Journal, entries: Sequence[Entry]) -> None:
    """Delete one batch. Its entries go first, so that no later import can update or prune the only copies."""
    journal.remove(entry.key for entry in entries)
    try:
        journal.put(await delete_unchanged(source, entries))
    except ReplyError as error:
        unchanged, _ = await compare_entries(source, entries)
        journal.put(unchanged)
        raise CliError(
            f"a move needs DEL on the source, and either EVAL or WATCH and MULTI: {error}"
        ) from error
