"""Lets a local cluster of one or two shards fail over. Its primaries alone would have no majority."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import trio

from shoal.cli.diagnosis.resilience import incomplete_single_shard, too_few_voters
from shoal.cli.errors import ReplyError
from shoal.cli.local.directives import effective_values
from shoal.cli.local.settings import change_settings
from shoal.cli.local.state import SETTINGS_FILE, LocalCluster, node_directory, writing_to
from shoal.cli.network.client import Client
from shoal.cli.observe.cluster_poll import poll_from_view
from shoal.cli.topology.creation import JOIN_TIMEOUT, wait_for_voters
from shoal.cli.topology.slot_plans import SAFE_PRIMARIES
from shoal.cli.topology.views import Topology

_DIRECTIVE = "cluster-replicas-vote"


async def let_replicas_vote(directory: Path, cluster: LocalCluster, links: Sequence[Client]) -> None:
    """Enable `cluster-replicas-vote` if the primaries are too few for a quorum, unless the user set it."""
    has_enough_primaries = cluster.primaries >= SAFE_PRIMARIES
    has_enough_nodes = len(links) >= SAFE_PRIMARIES
    if has_enough_primaries or not has_enough_nodes:
        return
    for link in links:
        node_dir = node_directory(directory, link.address.port)
        if _DIRECTIVE in effective_values(node_dir, cluster.directives, cluster.include_folder):
            continue
        try:
            await link.call("CONFIG", "SET", _DIRECTIVE, "yes")
        except ReplyError:  # --server may name one that would not start with it
            return
        with writing_to(directory):
            change_settings(node_dir / SETTINGS_FILE, {_DIRECTIVE: "yes"})
    with trio.move_on_after(JOIN_TIMEOUT):  # `majority_warnings` then reports it
        await wait_for_voters(links)


def majority_warnings(view: Topology) -> list[str]:
    """Why the replicas of this cluster would not take over by themselves."""
    if not view.nodes:
        return []
    poll = poll_from_view(view, {})
    return [str(finding) for finding in (*too_few_voters(poll), *incomplete_single_shard(poll))]
