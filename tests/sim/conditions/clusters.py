"""Simulated clusters in which tests provoke conditions."""

from shoal.node.server.metrics.readiness import why_not_ready
from tests.sim.failover.unfit_primary import start
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.nodes.cluster import tag_of
from tests.sim.nodes.node import PORT

SLOTS = 0, 8000, 16383


def restart_cut_off(cluster, primary, meanwhile=lambda: None):
    primary.kill()
    meanwhile()
    cluster.network.cut([primary.host], [node.host for node in cluster.nodes if node is not primary], PORT)
    primary.start()


def sharing(**directives):
    return start(cluster_shared_state=True, cluster_fast_failover="no", **directives)


def unready(fleet):
    return {node: why for node in fleet.alive if (why := why_not_ready(node.server))}


def filled(layout, spares=0, **directives):
    directives = {"appendonly": True, "cluster_require_full_coverage": False, **directives}
    fleet = Fleet(0, layout.nodes + spares, layout, **directives).settle()
    for slot in SLOTS:
        fleet.ask(fleet.owner_of(slot), "SET", tag_of(slot), "value")
    fleet.run(200)
    assert not unready(fleet)
    return fleet


def replicas(fleet):
    return [node for node in fleet.alive if node.view.myself.is_replica]
