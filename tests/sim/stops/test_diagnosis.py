"""`shoal why` names the stopped node that a shard waits for, and a command that gives its writes up."""

from tests.sim.durable.durable_shard import KEY, SNAPSHOTS, first_read, shut_down
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.tool import run_tool


def test_the_advice_holds_between_the_attempts_of_replicas_that_refuse_each_other():
    cluster = Cluster(1, (2,), cluster_replicas_vote=True, **SNAPSHOTS)
    primary, older, newer = cluster.nodes
    cluster.run(3000)
    shut_down(cluster, older)
    cluster.ask_all(primary, [("SET", KEY, "new"), ("WAIT", 1, 0)])
    shut_down(cluster, newer)
    shut_down(cluster, primary)
    older.start()
    newer.start()
    cluster.run(6000)
    for _ in range(8):
        cluster.run(1000)
        _, report = run_tool(cluster, "why cluster")
        assert f"Bring {primary.host}:6379 back" in report["findings"][0]["advice"]
        assert report["command"].endswith(f"{newer.host}:6379 --force")
    _, command, _, *arguments = report["command"].split()
    assert run_tool(cluster, command, *arguments)[0] == 0
    assert first_read(cluster) == "new"
