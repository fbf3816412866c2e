"""A node whose disk fails stays up, because its memory may have the last copy of a confirmed write."""

import errno

import pytest

from tests.sim.durable.durable_shard import ALWAYS, EVERYSEC, KEY, durable_cluster, send, serving


def is_complete_after_a_kill(cluster, node):
    node.kill()
    cluster.network.cut([node.host], [other.host for other in cluster.nodes])
    node.start()
    cluster.run(300)
    return node.cluster.machine.durable_state.is_complete


def test_a_shard_on_read_only_file_systems_keeps_serving_reads():
    cluster, primary, replica = durable_cluster(1, **EVERYSEC)
    for node in (primary, replica):
        node.storage.error = errno.EROFS
    assert send(cluster, primary, ("SET", KEY, "only in memory")).replies == ["OK"]
    cluster.run(10_000)
    assert serving(cluster) == ["only in memory"]


@pytest.mark.parametrize("role", [0, 1])
def test_a_new_mount_voids_the_boot_note(role):
    cluster, *nodes = durable_cluster(1, **EVERYSEC)
    nodes[role].storage.error = errno.EROFS
    cluster.ask(nodes[0], "SET", KEY, "confirmed")
    nodes[role].storage.remount()
    assert not is_complete_after_a_kill(cluster, nodes[role])


@pytest.mark.parametrize("role", [0, 1])
@pytest.mark.parametrize(("error", "mount_id"), [(errno.EIO, "1"), (errno.EROFS, "")])
def test_nothing_is_confirmed_while_a_wrong_boot_note_could_outlast_the_node(role, error, mount_id):
    cluster, *nodes = durable_cluster(1, **EVERYSEC)
    failing = nodes[role]
    failing.process.runtime._boot_note._mount_id = mount_id
    failing.storage.error = error
    writer = send(cluster, nodes[0], ("SET", KEY, "x"))
    cluster.run(2500)
    assert failing.is_alive
    assert writer.replies == []
    failing.storage.error = None
    cluster.run_until(lambda: writer.replies == ["OK"], "the write is confirmed")


@pytest.mark.parametrize(("error", "mount_id"), [(errno.EACCES, "1"), (errno.EROFS, "")])
def test_a_shard_whose_disks_confirm_nothing_serves_other_keys_and_refuses_writes(error, mount_id):
    cluster, primary, replica = durable_cluster(1, **EVERYSEC)
    cluster.ask(primary, "SET", KEY, "confirmed")
    for node in (primary, replica):
        node.process.runtime._boot_note._mount_id = mount_id
        node.storage.error = error
    first = send(cluster, primary, ("SET", f"{{{KEY}}}first", "x"))
    cluster.run(1200)
    read, write = send(cluster, primary, ("GET", KEY), ("SET", KEY, "x")).replies
    assert read == "confirmed" and str(write).startswith("CLUSTERDOWN")
    cluster.run(cluster.nodes[0].cluster.outage.limit_ms)
    assert (first.replies, first.socket.is_open) == ([], False)


def test_appendfsync_always_does_not_end_a_node_whose_aof_already_lacks_writes():
    cluster, primary, replica = durable_cluster(1, **EVERYSEC)
    replica.storage.free_bytes = 0
    cluster.ask(primary, "SET", KEY, "confirmed")
    cluster.ask(replica, "CONFIG", "SET", "appendfsync", "always")
    cluster.run(1000)
    assert replica.is_alive


def test_appendfsync_always_does_not_end_a_node_that_has_its_full_sync_only_in_memory():
    cluster, primary, replica = durable_cluster(1, **ALWAYS)
    replica.storage.latency_ms = 500
    replica.server.replication.primary_link.force_full_sync("the test asks for it")
    aof = replica.server.aof
    cluster.run_until(lambda: aof.is_recording and not aof.is_whole, "the AOF is being rewritten", every_ms=1)
    replica.storage.free_bytes = 0
    writer = send(cluster, primary, ("SET", KEY, "x"))
    assert replica.is_alive
    replica.storage.free_bytes = None
    cluster.run_until(lambda: writer.replies == ["OK"], "the write is confirmed")
