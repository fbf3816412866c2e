"""The step of `shoal create --if-needed` that restores a lost shard. See `repair/lost_shards.py`."""

from __future__ import annotations

import io
from collections.abc import Sequence

from shoal.cli.commands.add_node import run_add_node
from shoal.cli.commands.del_node import run_del_node
from shoal.cli.console.output import Printer
from shoal.cli.console.wording import count
from shoal.cli.migration.capacity import require_durable_replicas
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.migration.plan_runner import move_slots
from shoal.cli.migration.preparation import require_movable, resumed_moves
from shoal.cli.network.client import Credentials
from shoal.cli.observe.wording import listing
from shoal.cli.repair.existing_cluster import ExistingCluster
from shoal.cli.repair.lost_shards import longest_empty_range
from shoal.cli.topology.discovery import Cluster, open_cluster
from shoal.cli.topology.key_counts import keys_to_move
from shoal.cli.topology.liveness import is_alone
from shoal.cli.topology.remedies import shell_command
from shoal.cli.topology.views import LiveNode
from shoal.cluster.plans import Move
from shoal.cluster.slots import SLOT_COUNT

_TOLERANCE = 0.02
"""The default threshold of `shoal rebalance`."""


async def restore_shard(
    existing: ExistingCluster,
    nodes: Sequence[LiveNode],
    share: int,
    credentials: Credentials,
    printer: Printer,
) -> None:
    """Make `nodes` a shard with up to `share` empty slots, and remove their former IDs.

    Those IDs go last, because they tell the next run that this is unfinished.
    """
    seed = existing.view.seed
    primary, *replicas = nodes
    names = listing(node.address for node in nodes)
    printer.step(f"The shard of {names} has lost its data. Creating it again...")
    quiet = Printer(as_json=True, out=io.StringIO())
    if is_alone(primary):
        await run_add_node(primary.address, seed, credentials, quiet, replica=False, primary_id=None)
    for node in replicas:
        if node.is_primary:
            await run_add_node(node.address, seed, credentials, quiet, replica=False, primary_id=primary.id)
    async with open_cluster(seed, credentials) as cluster:
        await _give_empty_slots(cluster, primary.id, share, quiet)
        slots = (await cluster.load()).find(primary.id).slot_count
    former_ids = {node.id: lost.id for node, lost in existing.replacements}
    for node in nodes:
        await run_del_node(
            seed, credentials, quiet, MigrateOptions(), node_id=former_ids[node.id], dry_run=False, yes=False
        )
    printer.repeat_problems(quiet)
    printer.warning(f"The shard of {names} came back empty, and has {count(slots, 'slot')} again.")
    if slots < share * (1 - _TOLERANCE):
        rebalance = shell_command("rebalance", seed, "--use-empty-primaries")
        printer.warning(f"To give it its share, keys have to move: {rebalance}")


def fair_share(existing: ExistingCluster, new_shards: Sequence[Sequence[LiveNode]]) -> int:
    """Return the number of slots for each shard, once the new ones exist."""
    return SLOT_COUNT // len(existing.owner_ids | {shard[0].id for shard in new_shards})


async def _give_empty_slots(cluster: Cluster, target: str, share: int, printer: Printer) -> None:
    """Move empty slots to the target from the primaries that have more than `share`, until it has as many."""
    open_slots = await require_movable(cluster, printer)
    if interrupted := resumed_moves([each for each in open_slots if each.target == target]):
        await move_slots(cluster, interrupted, printer, MigrateOptions())
        await cluster.load()
    needed = share - cluster.view.find(target).slot_count
    moves = []
    for source in cluster.view.primaries:
        wanted = min(source.slot_count - share, needed)
        if wanted <= 0:
            continue
        keys = await keys_to_move(cluster, source.id, source.slots)
        if slots := longest_empty_range(source.slots, keys)[-wanted:]:
            moves.append(Move(source.id, target, tuple(slots)))
            needed -= len(slots)
    if moves:
        await require_durable_replicas(cluster, moves, printer, dry_run=False)
        await move_slots(cluster, moves, printer, MigrateOptions())
