"""What the diagnosis says about a layout that is not reached."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from shoal.cli.diagnosis.layout import unmet_layout
from shoal.cli.observe.cluster_poll import ClusterPoll
from shoal.cli.topology.migrations import Migration
from shoal.cluster.state.fencing_table import FencingTable
from shoal.cluster.state.voter_list import VoterList
from shoal.cluster.voters import fencing
from tests.observing.staged import Stage


def waiting_for(obstacle: str, upgraded: int = 4) -> ClusterPoll:
    poll = Stage(shards=2).poll
    for report in list(poll.live.values())[:upgraded]:
        report.fields.update(
            cluster_layout="1 1", cluster_layout_state="waiting", cluster_layout_obstacle=obstacle
        )
    return poll


@pytest.mark.parametrize("upgraded", [1, 3])
def test_the_nodes_of_other_servers_are_named(upgraded):
    (finding,) = unmet_layout(waiting_for("a node does not answer", upgraded))
    assert sum("takes no part" in line for line in finding.evidence) == 4 - upgraded
    assert "Run Shoal on all nodes" in finding.advice


@pytest.mark.parametrize(("message", "summary"), [("", "on its way"), ("It cannot save", "cannot reach")])
def test_a_migration_is_progress_unless_something_holds_it_up(message, summary):
    poll = waiting_for("a node is in a migration or a failover")
    source, target = poll.owners
    source.report.migrations = [Migration("name", 1, source.id, target.id, "sending", message, 0, 0)]
    (finding,) = unmet_layout(poll)
    assert summary in finding.summary


def test_a_full_target_needs_more_memory():
    (finding,) = unmet_layout(waiting_for("Ran out of memory (OOM) during slot import"))
    assert "Raise maxmemory" in finding.advice


def test_missing_keepers_stop_more_than_the_layout():
    view = SimpleNamespace(
        nodes={}, fencing_table=FencingTable(acceptors=VoterList(groups=(frozenset(["a" * 40]),)))
    )
    poll = waiting_for(fencing.why_no_majority(view))
    for report in poll.live.values():
        report.fields.update(reasons_version="2", reason0_name="no-record-quorum", reason0_stops="upkeep")
    (finding,) = unmet_layout(poll)
    assert "no durable shard can fail over" in finding.summary


def test_a_full_target_is_also_named_while_the_migration_is_repeated():
    poll = waiting_for("a node is in a migration or a failover")
    source, target = poll.owners
    source.report.migrations = [
        Migration("second", 1, source.id, target.id, "sending", "", 0, 0),
        Migration("first", 1, source.id, target.id, "failed", "Ran out of memory (OOM)", 0, 0),
    ]
    (finding,) = unmet_layout(poll)
    assert "Raise maxmemory" in finding.advice
