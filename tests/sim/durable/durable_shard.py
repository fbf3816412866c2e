"""A simulated cluster in durable mode, and operations on its first shard."""

from hiredis import ReplyError

from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import PORT

KEY, SLOT = "b", 3300
"""In the first shard."""

ALWAYS = {"appendonly": True, "appendfsync": "always"}
EVERYSEC = {"appendonly": True, "appendfsync": "everysec"}
SNAPSHOTS = {"save": ((3600, 1),)}


def durable_cluster(replicas=2, needed=1, others=(0, 0), **directives):
    cluster = Cluster(1, (replicas, *others), cluster_durable_replicas=needed, **directives)
    if needed:
        wait_for_members(cluster, cluster.shards[0])
    return cluster, *cluster.shards[0]


def wait_for_members(cluster, nodes):
    def members_of(node):
        marker = node.server.replication.stream.marker
        return marker and [members.ids for members in marker.members]

    ids = {node.id for node in nodes}
    cluster.run_until(lambda: all(members_of(node) == [ids] for node in nodes), "the members are known")
    cluster.run(200)


def cut_replication(cluster, primary, *replicas):
    cluster.network.cut([primary.host], [replica.host for replica in replicas], PORT)


def send(cluster, node, *commands):
    client = cluster.connect(node)
    client.send(*commands)
    cluster.run(100)
    return client


def serving(cluster):
    """The replies to GET from the nodes that serve the key, except for the replicas of a single shard."""
    nodes = [
        node
        for node in cluster.alive
        if node.server.is_primary or not node.server.config.cluster_single_shard
    ]
    replies = [reply for node in nodes for reply in cluster.ask_all(node, [("GET", KEY)])]
    return [reply for reply in replies if not isinstance(reply, ReplyError)]


def first_read(cluster):
    found = []
    cluster.run_until(lambda: found.extend(serving(cluster)) or found, "a node serves the key")
    return found[0]


def add_replica(cluster, primary):
    node = cluster.add_node("10.0.9.9")
    cluster.ask(node, "CLUSTER", "MEET", *primary.address)
    cluster.run_until(lambda: primary.id in node.view.nodes, "the nodes meet")
    cluster.ask(node, "CLUSTER", "REPLICATE", primary.id)
    return node


def set_mode(cluster, needed, *nodes):
    for node in nodes:
        cluster.ask(node, "CONFIG", "SET", "cluster-durable-replicas", needed)


def shut_down(cluster, *nodes):
    for node in nodes:
        node.terminate()
    cluster.run_until(lambda: not any(node.is_alive for node in nodes), "they have stopped")
