"""A node that returns with an empty disk takes its former place."""

from __future__ import annotations

import pytest

from shoal.cluster.effects import PersistConfig
from tests.sim.nodes.node import PORT
from tests.sim.single_shard.lost_nodes import LosingShard, key_count

in_both_modes = pytest.mark.parametrize("durable", [0, 1], ids=["asynchronous", "durable"])


def assert_serves(shard: LosingShard) -> None:
    shard.run_until(shard.is_whole, "the shard is whole again")
    shard.run(200)
    assert shard.ask(shard.primary, "SET", "key", "newer", "GET") == "value"
    shard.run(50)
    assert [key_count(node) for node in shard.alive] == [not n.view.myself.is_witness for n in shard.alive]


@in_both_modes
@pytest.mark.parametrize("witness", [False, True], ids=["replicas", "witness"])
@pytest.mark.parametrize("index", [0, 1, 2], ids=["primary", "replica", "third"])
def test_an_empty_node_takes_the_place_of_the_lost_one(durable, witness, index) -> None:
    shard = LosingShard(witness=witness, cluster_durable_replicas=durable, appendonly=True)
    lost, shown = shard.nodes[index], len(shard.log)
    new = shard.wipe(lost)

    def check(_) -> None:
        assert not new.view.myself.slot_count
        if not (key_count(new) or new.view.myself.is_witness):
            assert all(lost.id in node.view.nodes for node in shard.alive if node is not new)

    for node in shard.alive:
        node.after_turn = check
    assert_serves(shard)
    assert new.view.myself.is_witness == lost.view.myself.is_witness
    assert not [line for line in shard.log[shown:] if "Cannot take" in line or "now the primaries" in line]


@in_both_modes
def test_the_shard_survives_the_loss_of_each_disk_in_turn(durable) -> None:
    shard = LosingShard(cluster_durable_replicas=durable)
    for node in shard.alive:
        shard.wipe(node)
        shard.run_until(shard.is_whole, "it has rejoined")
    assert_serves(shard)


def test_the_lost_id_stays_while_its_replacement_waits_for_the_data() -> None:
    shard = LosingShard()
    primary, lost, other = shard.nodes
    shard.ask(primary, "CONFIG", "SET", "repl-diskless-sync-delay", 8)
    new = shard.wipe(lost)
    shard.run(7000)
    assert new.view.myself.is_replica and not key_count(new)
    assert lost.id in primary.view.nodes and lost.id in other.view.nodes
    assert_serves(shard)


def test_a_replacement_that_is_lost_too_leaves_no_id_behind() -> None:
    shard = LosingShard()
    shard.ask(shard.primary, "CONFIG", "SET", "repl-diskless-sync-delay", 5)
    first = shard.wipe(shard.nodes[1])
    shard.run(3000)
    assert first.view.myself.is_replica and not key_count(first)
    shard.wipe(first)
    assert_serves(shard)


@in_both_modes
@pytest.mark.parametrize("saves", range(1, 7))
def test_the_newcomer_may_crash_before_any_save(durable, saves) -> None:
    shard = LosingShard(cluster_durable_replicas=durable)
    new, seen = shard.wipe(shard.nodes[1]), []

    def crash(node, step) -> None:
        if isinstance(step, PersistConfig) and node.view.replaces:
            seen.append(step)
            if len(seen) == saves:
                node.kill()

    new.before_step = crash
    shard.run_until(lambda: not new.is_alive, "it crashes")
    shard.run(100)
    new.start()
    assert_serves(shard)


@in_both_modes
def test_a_failover_in_the_middle_does_not_stop_it(durable) -> None:
    shard = LosingShard(cluster_durable_replicas=durable)
    _, lost, other = shard.nodes
    new = shard.wipe(lost)
    shard.run_until(lambda: new.view.replaces, "it accepts", every_ms=1)
    shard.ask(other, "CLUSTER", "FAILOVER")
    assert_serves(shard)
    assert shard.primary is other


@in_both_modes
def test_a_primary_gets_both_its_replicas_back(durable) -> None:
    shard = LosingShard(cluster_durable_replicas=durable)
    for node in shard.nodes[1:]:
        node.kill()
    shard.run(3000)
    shard.wipe(shard.nodes[1])
    shard.run(5000)
    assert not shard.primary.view.state_ok, "the third node may still have a majority of its own"
    shard.wipe(shard.nodes[2])
    assert_serves(shard)


@in_both_modes
def test_a_lone_replica_keeps_its_data_and_needs_only_a_takeover(durable) -> None:
    shard = LosingShard(cluster_durable_replicas=durable)
    primary, lost, survivor = shard.nodes
    newcomers = shard.wipe(primary), shard.wipe(lost)
    shard.run(8000)
    assert key_count(survivor) == 1 and all(len(node.view.nodes) == 1 for node in newcomers)
    shard.ask(survivor, "CLUSTER", "FAILOVER", "TAKEOVER")
    assert_serves(shard)


@in_both_modes
def test_the_members_remember_the_address_across_a_restart(durable) -> None:
    shard = LosingShard(cluster_durable_replicas=durable, appendonly=True, appendfsync="always")
    wrong = shard.wipe(shard.nodes[1], cluster_sentinel_name="other")
    shard.run(300)
    for node in shard.alive:
        node.kill()
    for node in shard.nodes[0], shard.nodes[2]:
        assert [address.ip for _, address in node.nodes_conf.load().former_addresses] == [wrong.host]
        node.start()
    shard.wipe(wrong)
    assert_serves(shard)


def test_a_member_that_was_down_meanwhile_forgets_the_lost_id_too() -> None:
    shard = LosingShard(cluster_blacklist_ttl=2, appendonly=True)
    primary, lost, absent = shard.nodes
    shard.wipe(lost, cluster_sentinel_name="other")
    shard.run(2000)
    absent.kill()
    new = shard.wipe(shard.nodes[-1])
    shard.run_until(lambda: lost.id not in primary.view.nodes, "the primary forgets it")
    new.kill(), new.start()
    shard.run(10_000)
    absent.start()
    assert_serves(shard)


@in_both_modes
@pytest.mark.parametrize("index", [0, 1], ids=["primary", "replica"])
def test_the_old_node_stays_out_if_its_files_turn_up(durable, index) -> None:
    shard = LosingShard(cluster_durable_replicas=durable, appendonly=True, appendfsync="always")
    lost = shard.nodes[index]
    shard.wipe(lost)
    assert_serves(shard)
    members, revenant = shard.alive, shard.start("10.0.9.9")
    revenant.kill()
    revenant.storage.files = lost.storage.files
    revenant.start()
    for _ in range(60):
        shard.run(100)
        assert not (revenant.view.state_ok and revenant.view.myself.owns_slots)
    assert revenant.id == lost.id and all(lost.id not in node.view.nodes for node in members)
    assert shard.ask(shard.primary, "GET", "key") == "newer"


def test_an_old_node_that_is_back_in_time_stays_a_member() -> None:
    shard = LosingShard(appendonly=True)
    lost = shard.nodes[1]
    new = shard.wipe(lost)
    shard.run_until(lambda: new.view.replaces, "it accepts", every_ms=1)
    shard.network.cut([new.host], [shard.primary.host], PORT)
    moved = shard.start("10.0.9.9")
    moved.kill()
    moved.storage.files = lost.storage.files
    moved.start()
    shard.run(3000)
    shard.network.heal()
    assert_serves(shard)
    assert len(shard.primary.view.nodes) == 4


@in_both_modes
@pytest.mark.parametrize("index", [0, 1], ids=["primary", "replica"])
def test_a_pod_is_found_by_its_name_and_not_at_its_old_address(durable, index) -> None:
    shard = LosingShard(cluster_durable_replicas=durable, cluster_resolve_hostnames=True)
    names = {f"pod-{number}": node.host for number, node in enumerate(shard.nodes)}
    for name, node in zip(names, shard.nodes, strict=True):
        shard.ask(node, "CONFIG", "SET", "cluster-announce-hostname", name)
    shard.run(1000)
    neighbor = shard.wipe(shard.nodes[index], cluster_announce_hostname="other-0")
    new = shard.start("10.0.9.9", cluster_announce_hostname=f"pod-{index}")
    for round_number in range(24):
        if round_number == 12:
            assert len(new.view.nodes) == 1
            names[f"pod-{index}"] = new.host
        shard.resolve(names)
        shard.run(500)
    assert len(neighbor.view.nodes) == 1
    assert len(shard.logged(shard.primary, f"it needs cluster-announce-hostname pod-{index}")) == 1
    neighbor.kill()
    assert_serves(shard)


def test_a_member_that_moves_to_the_address_of_another_replaces_no_one() -> None:
    shard = LosingShard(appendonly=True)
    primary, absent, mover = shard.nodes
    absent.kill(), mover.kill()
    moved = shard.start(absent.host)
    moved.kill()
    moved.storage.files = mover.storage.files
    moved.start()
    shard.run(8000)
    assert shard.is_settled() and absent.id in primary.view.nodes and absent.id in moved.view.nodes
