"""Atomic migration together with the other features of a node."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hiredis import ReplyError

from shoal.cluster.bus.messages import MessageType, Ping
from shoal.cluster.nodes_conf.config_file import NodesConfError, format_config, parse_config
from shoal.node.server.cluster.migration import protocol
from shoal.node.server.state.context import NodeStopped
from shoal.node.server.state.effects import SendToPeer
from tests.sim.migration.move import KEY, STAYING, TAG, Move
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS, Cluster, tag_of
from tests.sim.nodes.node import BUS_PORT


def test_the_targets_shard_hides_the_keys_even_after_a_full_sync():
    move = Move((0, 1, 0))
    move.hold_in_snapshot()
    replica = move.shards[1][1]
    replica.kill()
    replica.nodes_conf.save(replace(replica.nodes_conf.load(), handoffs=()), fsync=True)
    replica.start()
    move.run_until(lambda: len(replica.server.keyspace), "the replica syncs")
    listing = [("DBSIZE",), ("KEYS", "*"), ("SCAN", 0), ("RANDOMKEY",), ("CLUSTER", "COUNTKEYSINSLOT", 0)]
    for node in move.shards[1]:
        assert move.ask_all(node, listing) == [0, [], ["0", []], None, 0]
        assert str(move.ask_all(node, [("ASKING",), ("GET", KEY)])[1]).startswith("MOVED")
    move.finish()
    for node in move.shards[1]:
        assert move.ask_all(node, listing) == [1, [KEY], ["0", [KEY]], KEY, 1]


def test_a_hidden_key_does_not_expire_while_the_source_can_still_extend_it():
    move = Move()
    move.ask(move.source, "PEXPIRE", KEY, 500)
    move.hold_in_snapshot()
    move.ask_all(move.source, [("PERSIST", KEY), ("SET", f"{TAG}brief", 5, "PX", 100)])
    move.run(1000)
    move.ask(move.source, "INCR", f"{TAG}brief")
    move.finish()
    assert move.ask(move.target, "MGET", KEY, f"{TAG}brief") == ["value", "1"]


def test_transactions_scripts_and_served_clients_reach_the_target():
    move = Move()
    move.connect(move.source).send(("BLMOVE", f"{TAG}in", f"{TAG}out", "LEFT", "LEFT", 0))
    move.hold_in_snapshot()
    script = f"redis.call('APPEND', '{KEY}', 'b') redis.call('SET', '{STAYING}', 1)"
    move.ask_all(
        move.source,
        [("MULTI",), ("APPEND", KEY, "a"), ("RPUSH", f"{TAG}in", 1), ("EXEC",), ("EVAL", script, 0)],
    )
    move.finish()
    assert move.ask(move.target, "GET", KEY) == "valueab"
    assert sorted(move.ask(move.target, "KEYS", "*")) == [KEY, f"{TAG}out"]
    assert move.ask(move.source, "KEYS", "*") == [STAYING]


def test_waiting_clients_learn_that_the_slots_have_moved():
    move = Move()
    blocked, subscriber, caching, writer, script = [move.connect(move.source) for _ in range(5)]
    blocked.send(("BLPOP", f"{TAG}list", 0))
    subscriber.send(("SSUBSCRIBE", TAG))
    caching.send(("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("GET", KEY))
    move.hold_in_handoff()
    writer.send(("SET", KEY, "late"))
    script.send(("EVAL", f"return redis.call('SET', '{KEY}', 'late')", 0))
    assert move.ask(move.source, "SET", STAYING, 1) == "OK"
    assert not writer.replies and not script.replies
    move.finish()
    assert str(blocked.replies[0]) == str(writer.replies[0]) == f"MOVED 0 {move.target.host}:6379"
    assert "non local key" in str(script.replies[0])
    assert subscriber.replies[-1] == ["sunsubscribe", TAG, 0]
    assert list(caching.replies[-1]) == ["invalidate", [KEY]]


def test_no_timeout_ends_the_pause_but_forgetting_the_target_does():
    move = Move(cluster_require_full_coverage=False)
    move.hold_in_handoff()
    move.target.kill()
    move.run(5 * NODE_TIMEOUT_MS)
    assert move.ask(move.source, "CLUSTER", "MIGRATION", "CANCEL", "ALL") == 0
    for command in [("GET", KEY), ("DEL", KEY), ("FLUSHALL",), ("EVAL", f"redis.call('DEL', '{KEY}')", 0)]:
        with pytest.raises(ReplyError, match="TRYAGAIN"):
            move.ask(move.source, *command)
    for change in [("SETSLOT", 0, "STABLE"), ("DELSLOTS", 0)]:
        with pytest.raises(ReplyError, match="atomic slot migration"):
            move.ask(move.source, "CLUSTER", *change)
    move.ask(move.source, "CLUSTER", "FORGET", move.target.id)
    move.run_until(lambda: move.status()["state"] == "failed", "the source gives up")
    assert move.ask(move.source, "GET", KEY) == "value"


def test_a_command_that_may_write_any_key_waits_for_the_handoff():
    move, series = Move(cluster_require_full_coverage=False), f"{tag_of(100)}series"
    move.hold_in_handoff()
    began_ms = move.source.server.keyspace.steady_ms
    assert move.ask(move.source, "SET", f"{series}:plain", 1) == "OK"
    assert move.source.server.keyspace.steady_ms < move.source.server.gates.handoff_deadline_ms
    with pytest.raises(ReplyError, match="TRYAGAIN"):
        move.ask(move.source, "TS.ADD", series, 1, 1)
    assert began_ms < move.source.server.gates.handoff_deadline_ms <= move.source.server.keyspace.steady_ms
    with pytest.raises(ReplyError, match="TRYAGAIN"):
        move.ask(move.source, "EVAL", "return redis.call('TS.ADD', KEYS[1], 1, 1)", 1, series)
    assert move.ask(move.source, "EVAL", "return redis.call('INCR', KEYS[1])", 1, f"{series}:plain") == 2


def test_a_write_that_reaches_a_paused_slot_stops_the_node():
    move = Move()
    move.hold_in_handoff()
    server = move.source.server
    with pytest.raises(NodeStopped):
        server.runner.run(server.connect("", ""), server.table.find([b"DEL", b""]), [b"DEL", KEY.encode()])


def test_the_target_keeps_the_slots_although_the_source_takes_a_greater_epoch():
    move, owned = Move(), set()
    move.network.cut([move.target.host], [node.host for node in move.nodes], BUS_PORT)
    move.start()
    move.run_until(lambda: move.target.view.myself.slot_bits & 1, "the target claims the slots")
    for node in (move.source, move.nodes[2], move.source):
        move.ask(node, "CLUSTER", "BUMPEPOCH")
        move.run(100)
    assert move.source.view.myself.config_epoch > move.target.view.myself.config_epoch
    move.target.after_turn = lambda node: owned.add(node.view.myself.slot_bits & 1)
    assert move.finish()["state"] == "success" and owned == {1}


def test_a_claim_from_before_the_grant_does_not_end_the_handoff():
    move = Move()
    move.hold_in_handoff()
    header = move.target.cluster.machine.header()
    stale = header._replace(slots=b"\xff" + header.slots[1:])
    move.network.connect("delayed", (move.source.host, BUS_PORT)).send(Ping(MessageType.PONG, stale))
    move.run(20)
    assert move.owner_of(0) is move.source


def test_a_target_that_lost_its_data_does_not_claim_the_slots():
    move = Move()

    def kill_once_accepted(node):
        if node.server.gates.paused_slots:
            node.kill()

    move.target.after_turn = kill_once_accepted
    move.start()
    move.run_until(lambda: not move.target.is_alive, "the target accepts")
    move.target.start()
    move.assert_rolled_back("failed")
    assert move.ask(move.source, "GET", KEY) == "value"


@pytest.mark.parametrize(
    ("side", "command", "reason"),
    [
        ("source", "FLUSHALL", "Data was flushed"),
        ("target", "FLUSHDB", "Data was flushed"),
        ("source", "CLUSTER CANCELSLOTMIGRATIONS", "cancelled"),
        ("target", "CLUSTER MIGRATION CANCEL ALL", "cancelled"),
        ("source", "CLUSTER SETSLOT 5 MIGRATING {}", "SETSLOT"),
        ("target", "CLIENT KILL TYPE normal", "Connection lost"),
    ],
)
def test_interference_rolls_the_migration_back(side, command, reason):
    move = Move((0, 1, 0))
    move.hold_in_snapshot()
    move.ask(getattr(move, side), *command.format(move.target.id).split())
    move.assert_rolled_back(reason)


@pytest.mark.parametrize("policy", ["allkeys-lru", "volatile-lru"])
def test_a_target_refuses_slots_that_cannot_fit_before_it_evicts_anything(policy):
    move = Move(maxmemory_policy=policy)
    own = f"{tag_of(6000)}own"
    move.ask(move.target, "SET", own, "x" * 1000, "EX", 1000)
    move.ask_all(move.source, [("SET", f"{TAG}{number}", "x" * 1000) for number in range(600)])
    move.ask(move.target, "CONFIG", "SET", "maxmemory", 500_000)
    move.start()
    status = move.finish()
    assert status["state"] == "failed" and "maxmemory is 500000" in status["message"]
    assert move.owner_of(0) is move.source and move.ask(move.target, "KEYS", "*") == [own]


def test_a_source_with_too_many_copies_gives_up_and_keeps_its_keys():
    move = Move(maxmemory_copies=50_000)
    keys = [f"{TAG}{number}" for number in range(100)]
    move.ask_all(move.source, [("SET", key, "old" * 300) for key in keys])
    move.hold_in_snapshot()
    move.ask_all(move.source, [("SET", key, "new") for key in keys])
    move.assert_rolled_back("maxmemory-copies")
    assert move.ask(move.source, "MGET", *keys) == ["new"] * len(keys)
    assert "mem_cluster_slot_export:0" in move.ask(move.source, "INFO", "memory")


def test_a_full_target_gives_up_instead_of_evicting_hidden_keys():
    move = Move(maxmemory_policy="allkeys-random")
    move.hold_in_snapshot()
    move.ask(move.target, "CONFIG", "SET", "maxmemory", 1)
    move.assert_rolled_back("OOM")
    assert move.target.server.keyspace.evicted == 0


@pytest.mark.parametrize("shard", [0, 1])
def test_a_replica_that_loses_contact_with_its_primary_rolls_the_migration_back(shard):
    move = Move((1, 1, 0))
    move.hold_in_snapshot()
    replica = move.cut_off_replica(shard)
    move.source.server.config.rdb_key_save_delay = 0
    move.run_until(lambda: move.status()["state"] == "failed", "the source gives up")
    move.assert_rolled_back(f"Replica {replica.id} is not in sync")


def test_a_replica_that_is_down_only_delays_the_migration():
    move = Move((1, 1, 0))
    move.hold_in_snapshot()
    for shard in move.shards[:2]:
        shard[1].kill(loses_power=True)
    assert move.finish()["state"] == "success"


def test_after_the_grant_the_target_waits_for_its_replica_and_says_so():
    move = Move((0, 1, 0))
    move.hold_in_handoff()
    move.network.heal()
    replica = move.cut_off_replica(1)
    move.run_until(lambda: replica.id in move.status(move.target)["message"], "the target names it")
    assert move.owner_of(0) is move.source and move.source.server.gates.paused_slots
    assert move.finish()["state"] == "success"
    assert move.status(move.target)["message"] == ""


def test_the_collected_writes_are_limited():
    move = Move()
    move.ask(move.source, "CONFIG", "SET", "client-output-buffer-limit", "replica 1000 0 0")
    move.hold_in_snapshot()
    move.ask(move.source, "SET", KEY, "x" * 2000)
    move.assert_rolled_back("client-output-buffer-limit")


def test_keys_that_the_target_already_has_are_not_touched():
    move, setslot = Move(), ("CLUSTER", "SETSLOT", 0)
    move.ask_all(
        move.target,
        [(*setslot, "IMPORTING", move.source.id), ("ASKING",), ("SET", TAG, 1), (*setslot, "STABLE")],
    )
    move.start()
    assert "has keys in slot 0" in move.finish()["message"]
    assert move.ask(move.target, "KEYS", "*") == [TAG]


def test_a_paused_target_stores_nothing():
    move = Move()
    move.ask(move.source, "SET", tag_of(1), 1)
    move.hold_in_snapshot()
    move.ask(move.target, "CLIENT", "PAUSE", 500, "WRITE")
    move.ask(move.source, "CONFIG", "SET", "rdb-key-save-delay", 0)
    move.run(300)
    assert len(move.target.server.keyspace) == 1
    assert move.finish()["state"] == "success"
    assert move.ask(move.target, "DBSIZE") == 2


def test_the_source_logs_in():
    move = Move()
    move.ask_all(
        move.target,
        [
            ("ACL", "SETUSER", "mover", "on", ">secret", "+cluster|syncslots"),
            ("CONFIG", "SET", "requirepass", "x"),
        ],
    )
    move.ask(move.source, "CONFIG", "SET", "slowlog-log-slower-than", 0)
    move.start("AUTH", "mover", "wrong")
    move.assert_rolled_back("WRONGPASS")
    move.start("AUTH", "mover", "secret")
    assert move.finish()["state"] == "success"
    logged = str(move.ask(move.source, "SLOWLOG", "GET", -1))
    assert "MIGRATESLOTS" in logged and "secret" not in logged


@pytest.mark.parametrize(
    "command",
    [
        "FLUSHALL",
        f"SET {STAYING} 1",
        "CONFIG SET port 1",
        "SELECT 1",
        "NOSUCH",
        f"INCR {TAG}",
        "CLUSTER SYNCSLOTS RDB not-a-snapshot",
        "CLUSTER SYNCSLOTS FAILOVER-GRANTED",
    ],
)
def test_bad_input_from_the_source_fails_the_import(command):
    move = Move()
    link = move.connect(move.target)
    link.socket.send(protocol.request(protocol.ESTABLISH, move.source.id, "a" * 40, 1))
    link.send(("SET", TAG, "x"), command.split(), ("SET", KEY, "x"))
    move.run_until(lambda: not link.socket.is_open and move.is_settled(), "the target gives up")
    assert move.status(move.target)["state"] == "failed"
    assert move.owner_of(0) is move.source and not len(move.target.server.keyspace)


def test_bad_requests_start_nothing():
    move = Move((0, 1, 0))
    to = f"NODE {move.target.id}"
    for arguments, error in {
        f"SLOTSRANGE {to}": "No slot ranges",
        f"SLOTSRANGE 0 16384 {to}": "out of range",
        f"SLOTSRANGE 5 4 {to}": "greater than",
        f"SLOTSRANGE 0 5 5 6 {to}": "multiple times",
        f"SLOTSRANGE 0 9000 {to}": "not served by this node",
        f"SLOTSRANGE 0 5 {to} SLOTSRANGE 5 6 {to}": "overlap",
        f"SLOTSRANGE 0 5 {to} AUTH x": "syntax",
        f"SLOTSRANGE 0 5 {to} RATE": "syntax",
        f"SLOTSRANGE 0 5 {to} RATE 0": "positive",
        "SLOTSRANGE 0 5 6": "No end slot",
        "SLOTSRANGE 0 5 NODE x": "Unknown node",
        f"SLOTSRANGE 0 5 NODE {move.source.id}": "this node",
        f"SLOTSRANGE 0 5 NODE {move.shards[1][1].id}": "not the primary",
    }.items():
        with pytest.raises(ReplyError, match=error):
            move.ask(move.source, "CLUSTER", "MIGRATESLOTS", *arguments.split())
    assert move.ask(move.source, "CLUSTER", "GETSLOTMIGRATIONS") == []


@pytest.mark.parametrize("seed", range(3))
def test_all_shards_exchange_slots_at_once_and_repeatedly(seed):
    cluster, slots = (
        Cluster(seed, (1, 1, 1), cluster_slot_migration_log_max_len=2),
        (0, 1, 6000, 6001, 12000, 12001),
    )
    primaries = [shard[0] for shard in cluster.shards]
    owners = {slot: cluster.owner_of(slot) for slot in slots}
    for round_number in range(1, 5):
        for slot, owner in owners.items():
            assert cluster.ask(owner, "INCR", tag_of(slot)) == round_number
        for slot, owner in owners.items():
            owners[slot] = cluster.rng.choice([node for node in primaries if node is not owner])
            cluster.connect(owner).send(
                ("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", owners[slot].id)
            )
        cluster.run_until(
            lambda: all(node.view.myself.slot_bits >> slot & 1 for slot, node in owners.items()),
            "the slots move",
            every_ms=1,
        )
    cluster.run_until(cluster.is_settled, "all migrations end")
    assert sum(len(node.server.keyspace) for node in cluster.nodes) == 2 * len(slots)
    assert all(len(node.server.slot_migrations.jobs) == 2 for node in primaries)


def test_a_damaged_record_in_nodes_conf_is_not_ignored():
    move = Move()
    move.hold_in_handoff()
    text = format_config(move.source.nodes_conf.load())
    assert text.splitlines()[-1].split()[1::2] == [b"currentEpoch", b"lastVoteEpoch"]  # Shoal 0.1 needs this
    saved = parse_config(text)
    many = tuple(replace(saved.handoffs[0], name=f"{number:040}", slots=5 << number) for number in range(9))
    assert parse_config(format_config(replace(saved, handoffs=many))).handoffs == many
    for damaged in (text.replace(b"leaving", b"left"), text.replace(b"_0-9", b"_9-0")):
        with pytest.raises(NodesConfError):
            parse_config(damaged)


def test_a_source_that_is_killed_right_after_migrate_still_redirects():
    move = Move(appendonly=True)
    move.ask(move.source, "CLUSTER", "SAVECONFIG")  # the next save is not due for a while
    move.send_keys(KEY)
    move.source.kill()
    move.source.start()
    move.run_until(move.is_settled, "the source serves again")
    with pytest.raises(ReplyError, match="ASK"):
        move.ask(move.source, "GET", KEY)


def test_the_target_gives_up_on_a_source_that_lost_power_after_the_handshake():
    move = Move(appendonly=True)

    def cut_power(node, step):
        if isinstance(step, SendToPeer) and step.data == protocol.message(protocol.ACK):
            node.kill(loses_power=True)
            move.scheduler.after(20, node.start)

    move.source.before_step = cut_power
    move.start()
    move.run_until(move.is_settled, "the migration ends")
    assert "nothing followed the handshake" in move.status(move.target)["message"]
