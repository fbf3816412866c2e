"""Joins the new processes of an embedded cluster, and lets its replicas vote."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.embedded.clock import wait_until_ok
from shoal.cli.embedded.health import read_view
from shoal.cli.embedded.process import NodeProcess
from shoal.cli.local.state import SETTINGS_FILE
from shoal.cli.network.addresses import LOCAL_HOST
from shoal.cli.topology.views import own_entry

REPLICAS_VOTE = "cluster-replicas-vote"


def join_shard(shard: Sequence[NodeProcess], members: Sequence[NodeProcess], timeout: float) -> None:
    """Make running, empty nodes a shard without slots. The first becomes its primary."""
    known = [own_entry(read_view(member)) for member in members]
    for process in shard:
        for entry in known:
            process.call("CLUSTER", "MEET", LOCAL_HOST, entry.port, entry.bus_port)
        known.append(own_entry(read_view(process)))

    def find_stranger() -> str:
        for process in (*members, *shard):
            if {entry.id for entry in read_view(process)} != {entry.id for entry in known}:
                return f"{process} has not met all nodes"
        return ""

    wait_until_ok(find_stranger, timeout)
    for replica in shard[1:]:
        replica.call("CLUSTER", "REPLICATE", shard[0].id)


def let_replicas_vote(processes: Sequence[NodeProcess]) -> None:
    """Turn `cluster-replicas-vote` on, also for the next start of each node."""
    for process in processes:
        process.call("CONFIG", "SET", REPLICAS_VOTE, "yes")
        with (process.node_dir / SETTINGS_FILE).open("a") as settings:
            settings.write(f"{REPLICAS_VOTE} yes\n")
