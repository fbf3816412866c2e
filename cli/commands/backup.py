"""`shoal backup`: save a snapshot of each primary and the slot map, or a snapshot of a standalone server."""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import trio

from shoal.cli.atomic_files import PRIVATE_FILE, sync_folder
from shoal.cli.backup_files import (
    NODES_FILE,
    PENDING_NODES_FILE,
    SNAPSHOT_PATTERN,
    find_snapshots,
    holds_backup,
    rename_pending,
    snapshot_name,
    staged_path,
)
from shoal.cli.backup_moment import MomentMissedError, save_one_moment
from shoal.cli.console.output import Json, Printer
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError, ReplyError, UnavailableError
from shoal.cli.json_files import write_json
from shoal.cli.local.state import PRIVATE
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.network.snapshot_download import save_snapshot
from shoal.cli.repair.successors import missing_targets
from shoal.cli.restore_plan import owned_slots
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import open_cluster
from shoal.cli.topology.health import Health, check_slots, print_check
from shoal.cli.topology.migrations import Placement, read_placement, wait_for_migrations
from shoal.cli.topology.standalone import find_standalone, standalone_entry
from shoal.cli.topology.views import LiveNode, Topology
from shoal.cluster.slot_sets import ALL_SLOTS

_MIGRATION_TIMEOUT = 5.0
_ATTEMPTS = 5
_SETTLE_TIMEOUT = 60.0
_QUIET_SECONDS = 0.5
_WITHOUT_PAUSE = "To accept a moment for each shard, add --no-pause."
_STANDALONE_ID = "standalone"


async def run_backup(
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    *,
    directory: Path,
    replace: bool,
    pauses: bool,
    force: bool,
) -> None:
    """Write the snapshots and nodes.json. A backup with gaps is kept, but fails unless forced."""
    if holds_backup(directory) and not replace:
        raise CliError(
            f"{directory} holds a backup; load it with shoal restore, name another folder, or add --replace"
        )
    rename_pending(directory)  # of an interrupted run, whose staged files this one would overwrite
    if await find_standalone(seed, credentials):
        await _back_up_standalone(seed, credentials, printer, directory)
        return
    backup = Backup(seed, credentials, printer, directory, pauses=pauses, force=force)
    files = await backup.run()
    view = backup.view
    health = check_slots(view)
    printer.line(f"Saving cluster configuration to: {directory / NODES_FILE}")
    rename_pending(directory)
    if not health.sound:
        printer.line(
            "*** Cluster seems to have some problems, please be aware of it if you're going to restore this "
            "backup."
        )
    gaps = list(_gaps(view))
    for text in gaps:
        printer.loss(text, is_accepted=force)
    _warn_of_outdated(directory, files, printer)
    if pauses and not backup.is_one_moment:
        text = f"Each shard was saved at its own moment: {backup.why_not_one_moment}."
        printer.loss(text if force else f"{text} {_WITHOUT_PAUSE}", is_accepted=force)
    printer.result(f"Backup created into: {directory}")
    is_one_moment = backup.is_one_moment and not gaps
    printer.document({"directory": str(directory), "files": files, "one_moment": is_one_moment})


def _gaps(view: Topology) -> Iterator[str]:
    """Describe the keys that a backup of this cluster may lack."""
    missing = _missing_owners(view)
    for address in missing:
        yield f"The keys of {address} are missing from this backup."
    if not missing and (unowned := ALL_SLOTS & ~view.claimed_bits):
        yield f"This backup lacks {count(unowned.bit_count(), 'slot')} without an owner."
    for target in missing_targets(view):
        yield f"Keys that have migrated to node {target} may be missing from this backup."


async def _back_up_standalone(
    address: Address, credentials: Credentials, printer: Printer, directory: Path
) -> None:
    """Back up a standalone server.

    One snapshot has all databases. nodes.json lists it as the only shard, even if a replica gave it.
    """
    _make_folder(directory)
    entry = dataclasses.replace(standalone_entry(address, None), id=_STANDALONE_ID)
    name = snapshot_name(address, entry.id)
    printer.step(f"Node {address} -> Saving RDB...")
    size = await save_snapshot(address, credentials, directory / name)
    _write_nodes(directory / NODES_FILE, [_describe(LiveNode(entry, address, 0, (entry,)), 0)])
    _warn_of_outdated(directory, [name], printer)
    printer.ok(f"Backup created into: {directory}")
    printer.document({"directory": str(directory), "files": {name: size}, "one_moment": True})


def _warn_of_outdated(directory: Path, names: Collection[str], printer: Printer) -> None:
    """Warn of snapshots that are left from an earlier backup.

    They are not deleted, because one may be the last copy of another server's keys.
    """
    for path in sorted(directory.glob(SNAPSHOT_PATTERN)):
        if path.name not in names:
            printer.warning(f"{path} is of an earlier backup. shoal restore ignores it; you may delete it.")


def _make_folder(directory: Path) -> None:
    try:
        directory.mkdir(PRIVATE, parents=True, exist_ok=True)
    except OSError as problem:
        raise CliError(
            f"cannot make the folder {directory} ({problem.strerror}); name another one"
        ) from problem


def _write_nodes(path: Path, nodes: Sequence[Mapping[str, Json]]) -> None:
    try:
        write_json(path, nodes, PRIVATE_FILE)
    except OSError as problem:
        raise CliError(f"cannot write {path} ({problem.strerror}); name another folder") from problem


class Backup:
    """Takes snapshots until no key has moved between them (see `read_placement`).

    The backup is pending only then (see backup_files.py), so a failed attempt leaves an earlier one intact.
    """

    def __init__(
        self,
        seed: Address,
        credentials: Credentials,
        printer: Printer,
        directory: Path,
        *,
        pauses: bool,
        force: bool,
    ) -> None:
        self._credentials = credentials
        self._printer = printer
        self._directory = directory
        self._pauses = pauses
        self._force = force
        self.view = Topology(seed, ())
        self.is_one_moment = False
        self.why_not_one_moment = ""

    async def run(self) -> dict[str, int]:
        """Take the snapshots, retrying if keys move meanwhile, and return each file's size.

        `view` then describes the cluster that they show.
        """
        placement = await self._read_placement(waits_for_migrations=True)
        missing = _missing_owners(self.view)
        if (health := check_slots(self.view)).agreed_and_covered:  # gaps are reported at the end
            print_check(self.view, health, self._printer)
        _make_folder(self._directory)
        for attempt in range(_ATTEMPTS):
            if attempt:
                self._printer.step("Keys moved or a primary changed meanwhile. Waiting to start again...")
                placement = await self._wait_until_stable(missing)
            if (files := await self._attempt(placement)) is not None:
                return files
        raise _gave_up()

    async def _attempt(self, placement: Placement) -> dict[str, int] | None:
        """Save all primaries once. Return the file sizes, or None if keys have moved meanwhile."""
        view = self.view
        if holds_backup(self._directory) and (problem := _why_incomplete(view, self._directory)):
            raise CliError(f"{problem}, so the backup in {self._directory} was not replaced")
        addresses = {snapshot_name(node.address, node.id): node.address for node in view.primaries}
        paths = {name: staged_path(self._directory / name) for name in addresses}
        pending = self._directory / PENDING_NODES_FILE
        try:
            sizes = await self._save({addresses[name]: path for name, path in paths.items()})
            if await self._read_placement() != placement:
                return None
            self.view = view  # the files are named after its addresses
            sync_folder(self._directory)
            _write_nodes(pending, describe_nodes(view, count_problems(view, check_slots(view))))
        except (UnavailableError, ReplyError):
            if await self._read_placement() == placement:
                raise
            return None
        except OSError as problem:
            raise CliError(
                f"cannot write in {self._directory} ({problem.strerror}); name another folder"
            ) from problem
        finally:
            for path in paths.values():
                with suppress(OSError):
                    if not pending.exists():
                        path.unlink()
        return dict(zip(paths, sizes, strict=True))

    async def _save(self, paths: Mapping[Address, Path]) -> list[int]:
        """Download the snapshots, from one point in time if possible, and return their sizes."""
        for address in paths:
            self._printer.step(f"Node {address} -> Saving RDB...")
        self.is_one_moment = True
        if len(paths) > 1:
            try:
                if self._pauses:
                    return await save_one_moment(paths, self._credentials, self._printer)
            except MomentMissedError as problem:
                if holds_backup(self._directory) and not self._force:
                    raise CliError(
                        f"{problem}, so the backup in {self._directory} was not replaced",
                        [_WITHOUT_PAUSE],
                    ) from problem
                self.why_not_one_moment = str(problem)
            self.is_one_moment = False
        return await for_each(list(paths), lambda node: save_snapshot(node, self._credentials, paths[node]))

    async def _wait_until_stable(self, already_missing: Sequence[str]) -> Placement:
        """Wait until keys stop moving, and any primary that failed during the backup is back or replaced."""
        placement = await self._read_placement(waits_for_migrations=True)
        deadline = trio.current_time() + _SETTLE_TIMEOUT
        while trio.current_time() < deadline:
            await trio.sleep(_QUIET_SECONDS)
            earlier = placement
            placement = await self._read_placement(waits_for_migrations=True)
            if placement == earlier and set(_missing_owners(self.view)).issubset(already_missing):
                return placement
        raise _gave_up()

    async def _read_placement(self, *, waits_for_migrations: bool = False) -> Placement:
        """Reload the view from any known node, and return a fingerprint of where the keys are.

        Old connections may have timed out during a long snapshot.
        """
        failures = []
        for seed in dict.fromkeys((self.view.seed, *(node.address for node in self.view.nodes))):
            try:
                async with open_cluster(seed, self._credentials) as cluster:
                    if waits_for_migrations:
                        await wait_for_migrations(cluster, self._printer, _MIGRATION_TIMEOUT)
                    self.view = cluster.view
                    return await read_placement(cluster)
            except (UnavailableError, ReplyError) as failure:
                failures.append(failure)
        raise failures[0]


def _gave_up() -> CliError:
    return CliError(
        "keys keep moving or a primary has failed, so nothing was saved; run this again after the reshard or "
        "the failover"
    )


def _why_incomplete(view: Topology, directory: Path) -> str:
    """Return why a new backup may lack keys that the one in `directory` has, or an empty string."""
    if missing := _missing_owners(view):
        return f"{missing[0]} does not answer"
    targets = missing_targets(view)
    for lost in view.unreachable:
        if lost.entry.id in targets:
            return f"keys were moving to {lost}, which does not answer"
    with suppress(CliError):  # a damaged backup may be replaced
        if unowned := owned_slots(find_snapshots(directory)) & ~view.claimed_bits:
            return f"the cluster of {view.seed} has no owner for {count(unowned.bit_count(), 'slot')}"
    return ""


def _missing_owners(view: Topology) -> list[str]:
    """The addresses of the owners that were not reached, including those that the seed does not know yet."""
    claimed = view.claimed_bits
    reached = {node.id for node in view.nodes}
    entries = [entry for node in view.nodes for entry in node.view if entry.id not in reached]
    return sorted({f"{entry.host}:{entry.port}" for entry in entries if entry.slot_bits & ~claimed})


def count_problems(view: Topology, health: Health) -> int:
    """Count as redis-cli does: one for disagreement, one for uncovered slots, one per list of open slots."""
    lists = [marks for node in view.nodes for marks in (node.entry.migrating, node.entry.importing) if marks]
    return len(lists) + bool(health.disagreeing) + bool(health.uncovered)


def describe_nodes(view: Topology, problems: int) -> list[Mapping[str, Json]]:
    """nodes.json in redis-cli's format: the fields, their names and their order."""
    return [_describe(node, problems) for node in view.nodes]


def _describe(node: LiveNode, problems: int) -> Mapping[str, Json]:
    entry = node.entry
    fields: dict[str, Json] = {
        "name": node.id,
        "host": node.address.host,
        "port": node.address.port,
        "replicate": entry.primary_id,
        "slots": [[first, last] if first != last else [first] for first, last in entry.ranges],
        "slots_count": node.slot_count,
        "flags": ",".join(["witness"] if node.is_witness else sorted(entry.flags - {"myself"})),
        "current_epoch": entry.config_epoch,
    }
    if problems:
        fields["cluster_errors"] = problems
    if entry.migrating:
        fields["migrating"] = {str(slot): peer for slot, peer in entry.migrating}
    if entry.importing:
        fields["importing"] = {str(slot): peer for slot, peer in entry.importing}
    return fields
