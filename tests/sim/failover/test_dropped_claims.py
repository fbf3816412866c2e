"""A node that has missed a migration does not take the slot from its new owner.

It sees only that the source has stopped claiming the slot, and that the source's epoch now beats the owner's.
"""

import pytest

from tests.sim.durable.durable_shard import EVERYSEC, KEY, SLOT, shut_down
from tests.sim.migration.key_by_key import move_empty_slot_by_key
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import BUS_PORT


def move_slot(cluster, slot, source, target):
    cluster.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id)
    cluster.run_until(lambda: cluster.is_settled() and cluster.owner_of(slot) is target, "it has moved")


def start_cluster():
    """Return a cluster in which KEY has moved to the second shard while the last replica was down."""
    directives = {"cluster_require_full_coverage": False, "cluster_allow_replica_migration": False}
    cluster = Cluster(1, (0, 0, 2), (4000, 4000, 8384), **EVERYSEC, **directives, cluster_node_timeout=5000)
    source, owner, *_, absentee = cluster.nodes
    shut_down(cluster, absentee)
    move_slot(cluster, SLOT, source, owner)
    cluster.ask(owner, "SET", KEY, "new")
    return cluster


def show_only_the_source(cluster):
    """Stop the owner, and let the source import a slot. Then let the absent replica hear it, and stop it."""
    source, owner, third, *_, absentee = cluster.nodes
    shut_down(cluster, owner)
    cluster.ask(third, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 9000, 9000, "NODE", source.id)
    cluster.run(1000)
    assert source.view.myself.config_epoch > source.view.nodes[owner.id].config_epoch
    absentee.start()
    cluster.run(1000)
    shut_down(cluster, source)


def assert_owner_keeps_the_slot(cluster):
    owner = cluster.nodes[1]
    owner.start()
    cluster.run(1000)
    for node in cluster.nodes:
        if not node.is_alive:
            node.start()
    cluster.run(5000)
    assert cluster.ask_all(owner, [("GET", KEY)]) == ["new"]


def test_a_restart_does_not_revive_the_dropped_claim():
    cluster = start_cluster()
    absentee = cluster.nodes[-1]
    show_only_the_source(cluster)
    shut_down(cluster, absentee)
    absentee.start()
    assert_owner_keeps_the_slot(cluster)


@pytest.mark.parametrize("seed", range(6))
def test_a_crash_does_not_revive_the_dropped_claim(seed):
    """If the source's new epoch comes on another link than its last claim, the drop is noted later."""
    cluster = Cluster(seed, **EVERYSEC, cluster_require_full_coverage=False, cluster_node_timeout=15_000)
    source, owner, observer = cluster.nodes
    cluster.network.cut([owner.host], [observer.host])
    move_empty_slot_by_key(cluster, SLOT, source, owner)
    cluster.ask(owner, "SET", KEY, "new")
    cluster.network.cut([owner.host], [source.host])
    cluster.ask(source, "CLUSTER", "BUMPEPOCH")
    cluster.run(1000)
    observer.kill(loses_power=True)
    shut_down(cluster, source, owner)
    cluster.network.heal()
    observer.start()
    assert_owner_keeps_the_slot(cluster)


def test_an_update_does_not_spread_the_dropped_claim():
    """The sibling has missed only the source's import, and the other replica tells it of that."""
    cluster = start_cluster()
    *_, third, sibling, _ = cluster.nodes
    shut_down(cluster, sibling)
    show_only_the_source(cluster)
    shut_down(cluster, third)
    sibling.start()
    cluster.run(1000)
    assert_owner_keeps_the_slot(cluster)


@pytest.mark.parametrize("outranks_owner", [True, False], ids=["a greater epoch", "a lesser epoch"])
def test_a_replica_that_has_missed_the_end_of_a_reshard_takes_over_without_its_slots(outranks_owner):
    """It knows the owner's epoch, so the claims that other nodes pass on look like old news."""
    cluster = Cluster(1, (1, 0, 0, 0), **EVERYSEC, cluster_require_full_coverage=False)
    source, replica, owner, _, last = cluster.nodes
    move_empty_slot_by_key(cluster, SLOT + 1, source, owner)
    shut_down(cluster, replica)
    move_empty_slot_by_key(cluster, SLOT, source, owner)
    cluster.ask(owner, "SET", KEY, "new")
    if outranks_owner:
        move_empty_slot_by_key(cluster, 16000, last, source)
    shut_down(cluster, owner)
    replica.start()
    cluster.run(3000)
    cluster.ask(replica, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: replica.view.myself.is_primary, "it takes over", patience_ms=3000)
    owner.start()
    cluster.run(5000)
    assert cluster.ask_all(owner, [("GET", KEY)]) == ["new"]


def test_the_voters_introduce_the_new_owner_of_a_dropped_slot_to_a_candidate():
    """That owner has no other slot, and gossip does not name it, because another node has its address."""
    cluster = Cluster(1, (1, 0, 0), **EVERYSEC, cluster_require_full_coverage=False)
    source, replica, _, last = cluster.nodes
    shut_down(cluster, replica)
    owner = cluster.add_node("10.0.9.0")
    cluster.ask(owner, "CLUSTER", "MEET", *source.address)
    cluster.run(2000)
    move_empty_slot_by_key(cluster, SLOT, source, owner)
    move_empty_slot_by_key(cluster, 16000, last, source)
    shut_down(cluster, owner)
    cluster.add_node(owner.host)
    cluster.run(2000)
    replica.start()
    cluster.run(3000)
    cluster.ask(replica, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: replica.view.myself.is_primary, "it takes over")
    assert replica.view.slot_owner[SLOT].id == owner.id


def test_a_primary_tells_its_replica_of_the_new_owner_although_its_own_epoch_is_greater():
    """The replica hears that epoch before it sends a ping. All its voters have missed the move too."""
    directives = {"cluster_require_full_coverage": False, "cluster_allow_replica_migration": False}
    cluster = Cluster(5, (1, 0, 1, 0, 0), **EVERYSEC, **directives, cluster_node_timeout=3000)
    source, replica, owner, informed, successor, *voters = cluster.nodes
    cluster.ask(source, "SET", tag_of(2), "kept")
    move_empty_slot_by_key(cluster, 0, source, owner)
    shut_down(cluster, replica, successor, *voters)
    move_empty_slot_by_key(cluster, 1, source, owner)
    cluster.ask(owner, "SET", tag_of(1), "new")
    move_empty_slot_by_key(cluster, 4000, owner, source)
    shut_down(cluster, owner, informed, source)
    source.start()
    cluster.network.refuse({(replica.host, source.host, None)})  # so that the source connects first
    replica.start()
    cluster.run(1000)
    primary = replica.view.myself.primary
    assert primary.config_epoch > owner.view.myself.config_epoch and not primary.connected
    cluster.network.stop_refusing({(replica.host, source.host, None)})
    for node in (informed, *voters):
        node.start()
    cluster.run(5000)
    known_owner = replica.view.slot_owner[1]
    shut_down(cluster, *voters, source)
    cluster.run(4000)
    for node in (*voters, successor):
        node.start()
    cluster.run(2500)
    cluster.ask(successor, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: informed.view.myself.is_replica, "the last informed voter is replaced")
    cluster.run_until(lambda: replica.view.myself.is_primary, "the replica takes over")
    owner.start()
    cluster.run(5000)
    assert cluster.ask_all(owner, [("GET", tag_of(1))]) == ["new"]
    assert known_owner.id == owner.id, "the primary has told it, not a voter"


def move_twice_unnoticed(source_slots):
    """Move slot 0 on to a third shard. The source, its replicas and four voters do not hear of that one."""
    directives = {"cluster_require_full_coverage": False, "cluster_allow_replica_migration": False}
    slot_counts = (source_slots, 16379 - source_slots, 1, 1, 1, 1, 1)
    cluster = Cluster(1, (2, *[0] * 6), slot_counts, **EVERYSEC, **directives, cluster_node_timeout=3000)
    source, *replicas = cluster.shards[0]
    second, owner, *voters = cluster.nodes[3:]
    shut_down(cluster, *replicas)
    move_empty_slot_by_key(cluster, 0, source, second)
    shut_down(cluster, source, *voters)
    move_empty_slot_by_key(cluster, 0, second, owner)
    cluster.ask(owner, "SET", tag_of(0), "new")
    shut_down(cluster, owner)
    for node in (source, *voters):
        node.start()
    cluster.run(1000)
    shut_down(cluster, second)
    for replica in replicas:
        replica.start()
    cluster.run(5000)
    return cluster


def assert_third_shard_keeps_the_slot(cluster):
    for node in cluster.nodes:
        if not node.is_alive:
            node.start()
    cluster.run_until(cluster.is_settled, "the nodes agree")
    assert cluster.ask_all(cluster.nodes[4], [("GET", tag_of(0))]) == ["new"]


@pytest.mark.parametrize("is_manual", [True, False], ids=["CLUSTER FAILOVER", "a stop"])
def test_a_successor_leaves_a_dropped_slot_alone_if_no_running_node_knows_its_owner(is_manual):
    cluster = move_twice_unnoticed(source_slots=2)
    source, *replicas = cluster.shards[0]
    if is_manual:
        cluster.ask(replicas[0], "CLUSTER", "FAILOVER")
    else:
        shut_down(cluster, source)
    cluster.run(10_000)
    assert len({replica.view.myself.shard_primary.id for replica in replicas} - {source.id}) == 1
    assert all(node.view.state_ok and not node.view.nodes[source.id].owns_slots for node in cluster.alive)
    assert_third_shard_keeps_the_slot(cluster)


def test_no_replica_replaces_a_primary_that_has_dropped_all_its_slots():
    cluster = move_twice_unnoticed(source_slots=1)
    source, *replicas = cluster.shards[0]
    shut_down(cluster, source)
    cluster.run(10_000)
    assert all(replica.view.myself.is_replica for replica in replicas)
    assert_third_shard_keeps_the_slot(cluster)


def test_a_sibling_that_has_missed_the_drop_is_not_elected_for_the_slot_that_was_left_out():
    """It would be a second primary of the shard, with an outdated copy of all its keys."""
    cluster = Cluster(1, (2, 0, 0), **EVERYSEC)
    primary, *replicas = cluster.shards[0]
    successor, sibling = sorted(replicas, key=lambda node: node.id)
    cluster.network.cut([primary.host], [sibling.host], BUS_PORT)
    cluster.ask(primary, "CLUSTER", "DELSLOTS", 0)
    cluster.run(200)
    primary.kill()
    cluster.run(8000)
    assert successor.view.myself.is_primary and sibling.view.myself.is_replica
    cluster.ask(successor, "CLUSTER", "ADDSLOTS", 0)
    cluster.run_until(cluster.is_settled, "the sibling follows the successor")


def test_a_crash_does_not_revive_the_drop_of_a_slot_that_was_claimed_again():
    cluster = Cluster(1, (1, 0, 0), **EVERYSEC, cluster_node_timeout=3000)
    primary, replica = cluster.shards[0]
    for subcommand in ("DELSLOTS", "ADDSLOTS"):
        cluster.ask(primary, "CLUSTER", subcommand, 0)
        cluster.run(1000)
    replica.kill()
    primary.kill()
    replica.start()
    cluster.run(1000)
    cluster.ask(replica, "CLUSTER", "FAILOVER", "FORCE")
    cluster.run_until(cluster.is_settled, "the replica serves all slots", patience_ms=5000)


@pytest.mark.parametrize("seed", range(4))
def test_a_drop_counts_if_it_comes_with_a_new_epoch_and_the_source_can_no_longer_be_asked(seed):
    """The source's last packets arrive late. Those of its two links may come in either order."""
    cluster = Cluster(seed, **EVERYSEC, cluster_require_full_coverage=False, cluster_node_timeout=15_000)
    source, owner, observer = cluster.nodes
    cluster.network.cut([owner.host], [observer.host])
    delay = cluster.network.cut([source.host], [observer.host], one_way=True)
    cluster.run(2500)
    move_empty_slot_by_key(cluster, SLOT, source, owner)
    cluster.ask(owner, "SET", KEY, "new")
    cluster.network.cut([owner.host], [source.host])
    cluster.ask(source, "CLUSTER", "BUMPEPOCH")
    cluster.run(200)
    source.kill()
    owner.kill()
    cluster.network.heal(delay)
    cluster.run(500)
    cluster.network.heal()
    assert_owner_keeps_the_slot(cluster)
