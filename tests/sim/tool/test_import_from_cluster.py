"""`shoal import` misses no key of a source cluster that reshards or fails over."""

from __future__ import annotations

import pytest

from shoal.cli.errors import CliError
from shoal.cli.network.client import Client
from shoal.cli.transfer import dataset, scan
from shoal.cli.values import chunks
from shoal.cluster.slots import key_slot
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import PORT, Node
from tests.sim.nodes.tool import run_tool

KEYS = sorted(f"{{{tag}}}{number}" for tag in range(18) for number in range(4))
DENIED = ("-psync", "-sync", "-config", "-debug", "-migrate", "-@admin")


class Scene:
    """Three shards with KEYS, and a target. `first` and `last` refer to the order of the scan."""

    def __init__(self, monkeypatch, replicas=0):
        self.cluster = cluster = Cluster(0, (replicas,) * 3)
        self.ask = cluster.ask
        self.first, _, self.last = sorted((shard[0] for shard in cluster.shards), key=lambda node: node.id)
        self.target = Node(cluster.network, cluster.rng, "10.9.9.9", cluster.log, cluster_single_shard=True)
        self.target.start()
        self.ask(self.target, "CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        self.forbid(*DENIED)
        for key in KEYS:
            self.ask(cluster.owner_of(key_slot(key.encode())), "SET", key, key)
        cluster.run(3000)
        self._steps = []
        call_many = Client.call_many

        async def observed(link, commands, **options):
            replies = await call_many(link, commands, **options)
            names = {name.decode() if isinstance(name, bytes) else name for name, *_ in commands}
            if self._steps and self._steps[0][0] in names and self._steps[0][1].host == link.address.host:
                self._steps.pop(0)[2]()
            return replies

        monkeypatch.setattr(Client, "call_many", observed)
        monkeypatch.setattr(scan, "_SCAN_COUNT", 4)  # one slot at a time

    def forbid(self, *rules):
        for node in self.cluster.nodes:
            self.ask(node, "ACL", "SETUSER", "tool", "on", "nopass", "~*", "+@all", *rules)

    def after(self, command, node, step=lambda: None):
        """Run `step` once, when the node has replied to `command` but the tool has not seen it."""
        self._steps.append((command, node, step))

    def slots_of(self, node):
        return sorted({key_slot(key.encode()) for key in self.ask(node, "KEYS", "*")})

    def replica_of(self, primary):
        return next(shard[1] for shard in self.cluster.shards if shard[0] is primary)

    def open_slot(self, slot, old, new, keys=2):
        self.ask(new, "CLUSTER", "SETSLOT", slot, "IMPORTING", old.id)
        self.ask(old, "CLUSTER", "SETSLOT", slot, "MIGRATING", new.id)
        names = self.ask(old, "CLUSTER", "GETKEYSINSLOT", slot, keys)
        self.ask(old, "MIGRATE", new.host, PORT, "", 0, 5000, "KEYS", *names)

    def move(self, protocol, slot, old, new):
        if protocol == "atomic":
            self.ask(old, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", new.id)
        else:
            self.open_slot(slot, old, new, keys=100)
            for node in (new, old):
                self.ask(node, "CLUSTER", "SETSLOT", slot, "NODE", new.id)
        self.cluster.run(1000)
        assert slot in self.slots_of(new)

    def run(self, *options, seed=None):
        url = f"redis://tool:any@{(seed or self.first).host}:{PORT}"
        _, report = run_tool(self.cluster, "import", "--from", url, *options, first=self.target)
        assert not self._steps
        return report

    def check_import(self):
        report = self.run()
        assert self.ask(self.target, "MGET", *KEYS) == KEYS
        assert (report["ok"], report["imported_keys"], report["warnings"]) == (True, len(KEYS), [])
        assert self.source_keys() == KEYS

    def source_keys(self):
        self.cluster.run(100)
        return sorted({key for node in self.cluster.alive for key in self.ask(node, "KEYS", "*")})


def fail_with(error):
    def fail():
        raise error

    return fail


@pytest.fixture(autouse=True)
def journals(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


@pytest.fixture
def scene(monkeypatch):
    return Scene(monkeypatch)


both_protocols = pytest.mark.parametrize("protocol", ["atomic", "key by key"])


@both_protocols
def test_slots_that_move_to_a_scanned_node_are_not_missed(scene, protocol):
    def move_a_listed_slot_and_a_later_one():
        for slot in scene.slots_of(scene.last)[:2]:
            scene.move(protocol, slot, scene.last, scene.first)

    scene.after("SCAN", scene.last, move_a_listed_slot_and_a_later_one)
    scene.check_import()


@both_protocols
def test_a_slot_that_is_away_while_the_cursor_passes_it_is_not_missed(scene, protocol):
    slot = scene.slots_of(scene.last)[1]
    scene.after("SCAN", scene.last, lambda: scene.move(protocol, slot, scene.last, scene.first))
    scene.after("SCAN", scene.last, lambda: scene.move(protocol, slot, scene.first, scene.last))
    scene.check_import()


def test_a_slot_that_stays_open_is_copied_from_both_of_its_nodes(scene):
    slot = scene.slots_of(scene.last)[1]
    scene.after("SCAN", scene.last, lambda: scene.open_slot(slot, scene.last, scene.first))
    scene.check_import()


def test_keys_to_which_no_redirect_leads_fail_the_import(scene):
    slot = scene.slots_of(scene.last)[0]
    scene.open_slot(slot, scene.last, scene.first)
    scene.ask(scene.last, "CLUSTER", "SETSLOT", slot, "STABLE")
    with pytest.raises(CliError, match=f"slot {slot} is down or half moved"):
        scene.run("--timeout", 1)
    assert scene.source_keys() == KEYS


def test_a_primary_that_cannot_be_read_is_named(scene):
    scene.ask(scene.last, "ACL", "DELUSER", "tool")
    with pytest.raises(CliError, match=f"^the primary {scene.last.host}:{PORT} refuses this tool"):
        scene.run()
    scene.last.kill()
    with pytest.raises(CliError, match=f"no primary that answers; .*{scene.last.host}"):
        scene.run("--timeout", 1)


@pytest.mark.parametrize("event", ["crash", "restart", "planned failover"])
def test_a_shard_is_scanned_again_on_its_next_primary(monkeypatch, event):
    def happen():
        if event == "planned failover":
            scene.ask(scene.replica_of(scene.first), "CLUSTER", "FAILOVER")
            scene.cluster.run(1000)
        else:
            scene.first.kill()
        if event == "restart":
            scene.first.start()
            scene.forbid(*DENIED)

    scene = Scene(monkeypatch, replicas=1)
    scene.after("DUMP", scene.first, happen)
    scene.check_import()


def test_a_primary_that_has_restarted_empty_does_not_pass_for_its_shard(monkeypatch):
    def restart_before_the_replica_can_take_over():
        replica = scene.replica_of(scene.last)
        others = [node.host for node in scene.cluster.nodes if node is not replica]
        scene.cluster.network.cut([replica.host], others)
        scene.cluster.scheduler.after(900, scene.cluster.network.heal)
        scene.last.kill()
        scene.last.start()
        scene.forbid(*DENIED)

    scene = Scene(monkeypatch, replicas=1)
    scene.after("DUMP", scene.last, restart_before_the_replica_can_take_over)
    scene.check_import()


def test_a_large_value_starts_again_on_the_node_to_which_it_moves(scene, monkeypatch):
    monkeypatch.setattr(dataset, "_LARGE_BYTES", 2000)
    monkeypatch.setattr(dataset, "_BATCH_BYTES", 2000)
    monkeypatch.setattr(chunks, "_CHUNK_BYTES", 500)
    key = scene.ask(scene.last, "RANDOMKEY") + "list"
    members = [f"member:{number}" for number in range(300)]
    scene.ask(scene.last, "RPUSH", key, *members)
    scene.after(
        "LRANGE", scene.last, lambda: scene.open_slot(key_slot(key.encode()), scene.last, scene.first, 9)
    )
    assert scene.run()["warnings"] == []
    assert (scene.ask(scene.target, "LRANGE", key, 0, -1)) == members


def test_an_import_resumes_through_another_node_and_with_another_pattern(scene):
    scene.after("SCAN", scene.last, fail_with(CliError("killed")))
    with pytest.raises(CliError, match="killed"):
        scene.run()
    report = scene.run("--match", "*0")
    assert (report["imported_keys"], report["warnings"]) == (len(KEYS) // 4, [])

    key = scene.ask(scene.first, "RANDOMKEY")
    scene.ask(scene.first, "SET", key, "new")
    assert scene.run(seed=scene.last)["conflicts"] == []
    assert scene.ask(scene.target, "GET", key) == "new"


def test_a_deletion_is_pruned_unless_a_failover_could_hide_evictions(monkeypatch):
    scene = Scene(monkeypatch, replicas=1)
    scene.run()
    first, second, *_ = scene.ask(scene.first, "KEYS", "*")
    scene.ask(scene.first, "DEL", first)
    assert scene.run("--prune")["pruned_keys"] == 1
    scene.ask(scene.first, "DEL", second)
    scene.ask(scene.replica_of(scene.first), "CLUSTER", "FAILOVER")
    scene.cluster.run(1000)
    assert scene.run("--prune")["orphaned"] == [second]
