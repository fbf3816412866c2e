"""Each kind of link between a cluster and its clone."""

from __future__ import annotations

import pytest

from shoal.cluster.slots import key_slot
from shoal.node.server.config.config import Renaming
from shoal.node.server.state import link_proof
from tests.sim.clones.clone import OTHER_SECRET, copy_of
from tests.sim.nodes.links import opening
from tests.sim.nodes.node import Node
from tests.sim.plain.plain_cluster import KEYS, B, C, PlainCluster
from tests.sim.shared_state.sharing import APP, users_of
from tests.sim.single_shard.lost_nodes import LosingShard

SECRET, NEXT = "the-secret-of-production", "the-next-secret-of-production"
QUERY = ("TS.QUERYINDEX", "kind=any")
KINDS = ("another secret", "no secret", "secret on the bus only")


def protect_only_the_bus(node: Node, secret: str) -> None:
    """From its next start, it has the secret on its bus, but cannot prove it on a client port."""

    def protect_bus(node: Node) -> None:
        node.process.runtime.bus.secrets = lambda: (secret,)
        for link in node.process.runtime.bus.links.values():
            link.secrets = (secret,)

    node._directives |= {"cluster_secret": (), "renamed_commands": [Renaming("LINK-PROOF", "", "")]}
    node.on_start = protect_bus


class Production(PlainCluster):
    def __init__(self, replicas: int = 1, **directives: object) -> None:
        usual = {"cluster_secret": (SECRET,), "cluster_shared_state": True, "appendonly": True}
        super().__init__(replicas, **usual, **directives)
        self.ask(self.entry, *APP)

    def clone(self, node: Node, kind: str = KINDS[0], host: str = "") -> Node:
        secrets = () if kind == "no secret" else (OTHER_SECRET,)
        clone = copy_of(self, node, host or node.host.replace("10.0", "10.9"), cluster_secret=secrets)
        if kind == "secret on the bus only":
            protect_only_the_bus(clone, OTHER_SECRET)
        clone.start()
        self.run(100)
        return clone

    def lines(self, text: str) -> list[str]:
        return [line for line in self.log if text in line]

    def use_all_links(self, name: str) -> None:
        """Ends with the first two shards' keys exchanged."""
        for node in self.nodes:
            self.ask(node, "CLIENT", "KILL", "TYPE", "normal")
            self.ask(node, "CLIENT", "KILL", "TYPE", "replica")
        self.run(100)
        self.run_until(self.is_settled, "the replicas are back")
        for node in self.nodes:
            assert self.plain(node=node).pipeline(*(f"SET {key} {name}" for key in KEYS)) == ["OK"] * 3
            assert self.ask(node, *QUERY) == []
            self.ask(node, "ACL", "SETUSER", user := f"{name}-{node}")
            assert all(user in users_of(each) for each in self.nodes)
        for key, target in ((B, self.owner(C)), (C, self.owner(B))):
            self.move(key_slot(key.encode()), target)


@pytest.mark.parametrize("kind", KINDS)
def test_the_clone_of_a_replica_gets_nothing_and_confirms_nothing(kind):
    cluster = Production(cluster_durable_replicas=1)
    primary, replica = cluster.shards[0]
    clone = cluster.clone(replica, kind)
    cluster.ask(primary, "SET", B, "new")
    replica.pause()
    writer = cluster.connect(primary)
    writer.send(("SET", B, "unconfirmed"))
    cluster.run(5000)
    assert "OK" not in writer.replies and not len(clone.server.keyspace)
    assert [each.host for each in primary.server.replication.stream.attached] == [replica.host]
    (line,) = cluster.lines(f"{primary} Refused a link from {clone.host}")
    assert "cluster-secret" in line
    if kind == "another secret":
        (line,) = [line for line in cluster.lines(f"{primary.host}:6379: ") if str(clone) in line]
        assert line.endswith(link_proof.DIFFERENT)


@pytest.mark.parametrize("kind", KINDS)
def test_no_user_passes_between_a_cluster_and_its_clone(kind):
    cluster = Production(0, cluster_node_timeout=15_000)
    first, second = (cluster.clone(node, kind) for node in cluster.nodes[:2])
    cluster.ask(cluster.entry, "ACL", "SETUSER", "later")
    cluster.ask(first, "CLUSTER", "MEET", *second.address)
    cluster.run(3000)
    assert cluster.ask(first, "ACL", "DELUSER", "app") == 1
    cluster.run(3000)
    assert [users_of(node) for node in cluster.nodes] == [{"app", "later"}] * 3
    assert users_of(first) == users_of(second) == set()


@pytest.mark.parametrize("kind", KINDS)
def test_a_clone_at_the_address_of_its_original_is_asked_nothing(kind):
    cluster = Production(cluster_node_timeout=15_000)
    (source, _), (lost, replica), _ = cluster.shards
    lost.kill()
    clone, sent = cluster.clone(lost, kind, lost.host), []
    cluster.network.on_send = lambda socket, item: socket.peer.host == clone.host and sent.append(item)
    cluster.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", lost.id)
    cluster.ask(source, "ACL", "SETUSER", "later")
    cluster.connect(source).send(QUERY)
    cluster.plain()._client.send(("SET", C, 1))
    cluster.run(3000)
    assert {item.split()[2] for item in sent if isinstance(item, bytes) and item[:1] == b"*"} == {
        b"LINK-PROOF"
    }
    assert "cluster-secret" in str(cluster.ask(source, "CLUSTER", "GETSLOTMIGRATIONS"))
    assert not replica.server.replication.primary_link.is_connected
    for node in (source, cluster.entry, replica):
        assert len(cluster.lines(f"{node} No link to {clone.host}")) == 1


def test_every_internal_command_needs_the_proof_also_in_the_name_of_a_member_on_the_bus():
    def refusals(sender: Node) -> list[bool]:
        job = (sender.id, "NAME", "0" * 40, "SLOTSRANGE", 16000, 16000)
        requests = [
            [opening(node, 0)],
            [("SHARD-SCOPE", node.id, "OWNED", bytes(2048), 0, 0)],
            [("SHARED-SYNC", sender.id, node.id, "0")],
            [("REPLCONF", "set-cluster-node-id", sender.id, "rdb-filter-only", ""), ("PSYNC", "?", -1)],
            *(
                [("CLUSTER", "SYNCSLOTS", step, "SOURCE", *job)]
                for step in ("ESTABLISH", "EXPORT", "OUTCOME")
            ),
        ]
        return ["not proved" in str(cluster.ask_all(node, each)) for each in requests]

    cluster = Production(0)
    node, member, _ = cluster.nodes
    assert all(refusals(member))
    member.kill()
    protect_only_the_bus(member, SECRET)
    member.start()
    cluster.run(2500)
    assert node.view.has_live_link(node.view.nodes[member.id])
    assert all(refusals(member))


def test_a_newcomer_logs_in_at_a_primary_that_it_does_not_know():
    shard = LosingShard(cluster_secret=(SECRET,), appendonly=True)
    new = shard.wipe(next(node for node in shard.nodes if node.view.myself.is_replica))
    shard.run_until(lambda: new.view.myself.is_replica and shard.is_settled(), "it has the data")
    assert new.server.config.cluster_secret


def test_a_rotation_breaks_no_link_and_reveals_no_secret():
    cluster, sent = Production(cluster_durable_replicas=1), []
    cluster.network.on_send = lambda socket, item: socket.stream and sent.append(item)
    for step, secrets in enumerate((f"{SECRET} {NEXT}", f"{NEXT} {SECRET}", NEXT)):
        for half, nodes in enumerate((cluster.nodes[1:3], cluster.nodes)):
            for node in nodes:
                cluster.ask(node, "CONFIG", "SET", "cluster-secret", secrets)
            cluster.run(1500)
            if not half:
                cluster.use_all_links(str(step))
    assert not cluster.lines("secret")
    assert "LINK-PROOF" in str(sent) and "secret-of" not in str(sent)


@pytest.mark.parametrize("changed", [0, 1], ids=["primary", "replica"])
def test_replication_ends_when_one_end_gets_another_secret(changed):
    cluster = Production(cluster_replica_no_failover=True)
    primary, replica = shard = cluster.shards[0]
    cluster.ask(shard[changed], "CONFIG", "SET", "cluster-secret", OTHER_SECRET)
    cluster.run(3000)
    assert not (
        primary.server.replication.stream.attached or replica.server.replication.primary_link.is_connected
    )


def test_a_restricted_masteruser_and_an_outside_replica_need_nothing_new():
    cluster = PlainCluster(cluster_secret=(SECRET,))
    primary, replica = cluster.shards[0]
    login = {"masteruser": "copier", "masterauth": "word"}
    outsider = Node(
        cluster.network,
        cluster.rng,
        "10.9.0.0",
        cluster.log,
        cluster_single_shard=True,
        cluster_secret=(OTHER_SECRET,),
        **login,
    )
    outsider.start()
    cluster.run(50)
    cluster.ask(outsider, "CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    cluster.ask(replica, "CONFIG", "SET", "masteruser", "copier", "masterauth", "word")
    cluster.ask(primary, "ACL", "SETUSER", "copier", "on", ">word", "+psync", "+replconf", "+ping")
    cluster.ask_all(
        primary, [("ACL", "SETUSER", "default", "off"), ("CLIENT", "KILL", "TYPE", "replica"), ("SET", B, 1)]
    )
    cluster.ask(outsider, "REPLICAOF", *primary.address)
    cluster.run_until(lambda: len(outsider.server.keyspace) and len(replica.server.keyspace), "both copy")
    assert [each.session.user.name for each in primary.server.replication.stream.attached] == [b"copier"] * 2
