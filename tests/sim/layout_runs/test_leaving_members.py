"""A durable member that is leaving keeps its copy, and its place in the shard, until it is detached."""

from shoal.cluster.settings import Layout
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.layout_runs.scenarios import DURABLE, KEY, LONG_MS, kill, spares
from tests.sim.nodes import gray_faults
from tests.sim.nodes.node import PORT


def shard_with_a_leaving_replica():
    """The replica has to stay, because there is no spare."""
    directives = {"cluster_node_timeout": 3000, "cluster_blacklist_ttl": 5}
    fleet = Fleet(0, 3, Layout(1, 2), appendonly=True, **directives, **DURABLE).settle()
    primary = fleet.owner_of(0)
    leaving, other = (node for node in fleet.nodes if node is not primary)
    fleet.ask(leaving, "CLUSTER", "LEAVE")
    return fleet, primary, leaving, other


def test_a_primary_without_its_data_does_not_forget_the_only_copy():
    fleet, primary, leaving, other = shard_with_a_leaving_replica()
    repair = gray_faults.break_link(primary, other, PORT, refuses=True)
    assert fleet.ask(primary, "SET", KEY, "confirmed") == "OK"
    fleet.ask(other, "CLUSTER", "FORGET", leaving.id)
    primary.kill()
    primary.storage.erase(keep=[primary.nodes_conf.NAME])
    repair()
    fleet.restart(primary)
    fleet.run(4 * LONG_MS)
    assert fleet.ask(fleet.owner_of(0), "GET", KEY) == "confirmed"


def test_a_member_that_is_forgotten_too_early_keeps_its_keys():
    fleet, primary, leaving, other = shard_with_a_leaving_replica()
    fleet.ask_all(primary, [("SET", KEY, "confirmed"), ("WAIT", 2, 0)])
    gray_faults.break_link(primary, leaving, PORT)
    for node in (primary, other):
        fleet.ask(node, "CLUSTER", "FORGET", leaving.id)
    fleet.run(LONG_MS)
    assert fleet.ask(leaving, "DBSIZE") == 1


def test_a_member_that_was_replaced_while_it_was_down_still_leaves():
    fleet, _, leaving, _ = shard_with_a_leaving_replica()
    former_id = leaving.id
    leaving.kill()
    fleet.add()
    fleet.settle().restart(leaving)
    fleet.run_until(lambda: leaving.id != former_id, "it leaves")


def test_no_peer_forgets_a_working_replica_before_its_primary_does():
    fleet, primary, leaving, other = shard_with_a_leaving_replica()
    former_id = leaving.id
    fleet.add()

    def is_removed_from_members():
        return former_id not in primary.cluster.machine.durable_state.agreed_marker.ids

    fleet.run_until(is_removed_from_members, "the replica is detached", every_ms=1)
    primary.cluster.machine._context.controller.step_due_ms += 1000  # it saw the step later than its peers
    fleet.run(800)
    assert former_id in other.view.nodes
    fleet.run_until(lambda: leaving.id != former_id, "it leaves")


def lose_all_copies_but_one(fleet, primary, holder, other):
    """Only `holder` keeps a confirmed write, and it is down. The shard waits for it."""
    repair = gray_faults.break_link(primary, other, PORT, refuses=True)
    assert fleet.ask(primary, "SET", KEY, "confirmed") == "OK"
    kill(primary, holder)
    primary.storage.erase(keep=[primary.nodes_conf.NAME])
    repair()
    fleet.restart(primary)
    fleet.run(LONG_MS)


def shard_with_a_spare():
    fleet = Fleet(0, 3, Layout(1, 2), appendonly=True, **DURABLE).settle()
    primary = fleet.owner_of(0)
    holder, other = (node for node in fleet.nodes if node is not primary)
    spare = fleet.add()
    return fleet.settle(), primary, holder, other, spare


def recorded_members(primary):
    return primary.view.fencing_table.entry(primary.view.myself.shard_id).members


def test_an_outdated_ban_does_not_remove_a_member_that_has_rejoined():
    fleet, primary, holder, other, spare = shard_with_a_spare()
    holder.kill()
    fleet.settle()
    fleet.network.cut([spare.host], [primary.host, holder.host, other.host])
    for node in (primary, other, holder):
        fleet.restart(node)  # now only the former spare bans the holder
    fleet.run(500)
    fleet.run_until(lambda: holder.id in recorded_members(primary), "it is a member again")
    lose_all_copies_but_one(fleet, primary, holder, other)
    fleet.network.heal()
    fleet.run(LONG_MS)
    fleet.restart(holder)
    fleet.run(2 * LONG_MS)
    assert fleet.ask(fleet.owner_of(0), "GET", KEY) == "confirmed"


def test_forget_on_one_node_accepts_the_loss_of_a_member():
    fleet, primary, holder, other, spare = shard_with_a_spare()
    lose_all_copies_but_one(fleet, primary, holder, other)
    fleet.ask(spare, "CLUSTER", "FORGET", holder.id)
    fleet.run(500)
    assert not any(holder.id in node.view.nodes for node in fleet.alive)
    assert fleet.settle().ask(fleet.owner_of(0), "GET", KEY) is None


def test_an_outdated_status_does_not_remove_a_member_that_has_returned():
    fleet = Fleet(0, 5, Layout(1, 2), appendonly=True, cluster_node_timeout=3000, **DURABLE).settle()
    primary = fleet.owner_of(0)
    replicas = [node for node in fleet.nodes if node.view.myself.is_replica]
    holder, other = sorted(replicas, key=lambda node: node.id)
    delayed = set()

    def delay_forgetting(node):
        controller = node.cluster.machine._context.controller
        if node not in delayed and controller.plan.step and controller.plan.step.removes == holder.id:
            delayed.add(node)
            controller.step_due_ms += 1500

    holder.kill()
    fleet.after_turn = delay_forgetting
    fleet.run_until(lambda: len(delayed) == len(fleet.alive), "all plan to forget it")
    fleet.run(200)
    assert holder.id not in recorded_members(primary)
    (spare,) = spares(fleet)
    fleet.network.cut([spare.host], [node.host for node in fleet.nodes if node not in (spare, other)])
    fleet.after_turn = lambda node: None
    fleet.restart(holder)
    fleet.run(2000)
    assert holder.id in recorded_members(primary)
    assert holder.id in spare.view.nodes
