"""Bus packets that arrive together share a turn."""

from __future__ import annotations

from shoal.cluster.bus.messages import MessageType, Ping
from shoal.cluster.effects import Send
from shoal.cluster.events import MessageReceived
from tests.sim.nodes.cluster import Cluster


def test_one_save_covers_a_batch_and_precedes_all_its_replies(monkeypatch):
    cluster = Cluster(0, (0, 0, 0))
    node, peer, _ = cluster.nodes
    runtime = node.process.runtime
    link = node.view.nodes[peer.id].inbound_link
    headers = [peer.cluster.machine.header()._replace(current_epoch=epoch) for epoch in range(100, 120)]
    events = [MessageReceived(link, Ping(MessageType.PING, each), peer.host, node.host) for each in headers]
    order = []
    monkeypatch.setattr(runtime.bus, "send", lambda effect: order.append(Send))
    monkeypatch.setattr(
        runtime.nodes_file, "save", lambda saved, fsync: order.append((saved.current_epoch, fsync))
    )
    node.process.run(lambda: runtime.cluster_driver.cluster_events(events))
    assert order[0] == (119, True)
    assert set(order[1:]) == {Send}
    assert len(order[1:]) >= len(events)


def test_a_cached_report_follows_each_change_within_a_transaction():
    cluster = Cluster(0, (0,))
    slots = ("CLUSTER", "SLOTS")
    change = ("CONFIG", "SET", "cluster-preferred-endpoint-type", "unknown-endpoint")
    commands = [("MULTI",), slots, ("CLUSTER", "DELSLOTS", 0), slots, change, slots, ("EXEC",)]
    whole, _, smaller, _, anonymous = cluster.ask_all(cluster.nodes[0], commands)[-1]
    assert (whole[0][0], smaller[0][0]) == (0, 1)
    assert smaller[0][2][0] is not None
    assert anonymous[0][2][0] is None
