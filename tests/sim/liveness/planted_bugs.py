"""Each function breaks one rule against gray failures. The liveness phase must notice."""

from __future__ import annotations

from functools import partial
from math import inf

from pytest import MonkeyPatch

from shoal.cli.commands import check
from shoal.cli.diagnosis.finding import Finding
from shoal.cluster.health import replica_progress
from shoal.cluster.settings import Layout
from shoal.node.runtime.network.heartbeat import Heartbeat
from shoal.node.server.durable import durable_mode
from shoal.node.server.state.disk_watch import DiskWatch
from tests.sim.harness.bugs import bug

layout_bug = partial(bug, feature="layout", cluster_layout=Layout(1, 2))


@layout_bug("working replicas despite a spare", lasting_fault="broken_replication", first_seed=7)
def count_a_replica_without_progress(patch: MonkeyPatch) -> None:
    patch.setattr(replica_progress, "_track_position", lambda *arguments: None)


@layout_bug("working replicas despite a spare", lasting_fault="crash_loop", first_seed=7)
def take_each_new_sync_for_progress(patch: MonkeyPatch) -> None:
    patch.setattr(replica_progress, "_track_connections", lambda *arguments: None)


@layout_bug("was not served for", lasting_fault="hung_disk", appendfsync="always", first_seed=17)
def send_heartbeats_while_the_disk_blocks(patch: MonkeyPatch) -> None:
    patch.setattr(Heartbeat, "_count_blocked_interval", lambda heartbeat: None)


@bug("does not report the hung_disk", lasting_fault="hung_disk", appendfsync="everysec")
def overlook_a_hung_disk(patch: MonkeyPatch) -> None:
    patch.setattr(DiskWatch, "advance", lambda watch, steady_ms: None)


@bug(
    "a retried write has run",
    feature="durable",
    lasting_fault="broken_replication",
    needs=lambda options: max(options.replicas) == 1,
    first_seed=10,
)
def apply_no_backpressure(patch: MonkeyPatch) -> None:
    patch.setattr(durable_mode, "BACKPRESSURE_MS", inf)


@bug(
    "shoal check exits with 0",
    lasting_fault="full_disk",
    appendonly=True,
    needs=lambda options: options.replicas.count(0) > 1 and options.directives.get("appendfsync") != "always",
    first_seed=33,
)
def check_only_the_slot_map(patch: MonkeyPatch) -> None:
    patch.setattr(check, "find_outages", lambda *arguments: [])


@bug("no recovery from the lost_shard", lasting_fault="lost_shard")
def advise_no_command(patch: MonkeyPatch) -> None:
    patch.setattr(Finding, "command", "")
