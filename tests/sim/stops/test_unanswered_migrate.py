"""The copy that an unanswered MIGRATE leaves on its target never undoes a pop or a deletion."""

import pytest

from shoal.node.server.cluster.doubt_log import MAX_SENT_BYTES, DoubtLog
from tests.sim.nodes import gray_faults
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import PORT
from tests.sim.nodes.tool import run_tool

JOBS = f"{tag_of(0)}jobs"
OTHER = f"{tag_of(0)}other"
SETSLOT = ("CLUSTER", "SETSLOT", 0)


class Move(Cluster):
    """Slot 0 is moving from the first shard to the second. It has a list with one job, and a string."""

    def __init__(self, **directives):
        super().__init__(0, (1, 1, 0), cluster_node_timeout=3000, save=((3600, 1),), **directives)
        self.ask_all(self.source, [("RPUSH", JOBS, "job"), ("SET", OTHER, 1), ("WAIT", 1, 0)])
        self.ask_all(self.target, [("SET", tag_of(8000), 1), ("WAIT", 1, 0)])
        self.open_slot()

    def primary(self, shard):
        return next(node for node in self.shards[shard] if node.is_alive and node.server.is_primary)

    def replica(self, shard):
        return next(node for node in self.shards[shard] if node is not self.primary(shard))

    source = property(lambda self: self.primary(0))
    target = property(lambda self: self.primary(1))

    def open_slot(self):
        self.ask(self.target, *SETSLOT, "IMPORTING", self.source.id)
        self.ask(self.source, *SETSLOT, "MIGRATING", self.target.id)

    def abort(self):
        for node in (self.source, self.target):
            self.ask(node, *SETSLOT, "STABLE")

    def migrate(self, *keys, timeout_ms=1000, options=()):
        command = ("MIGRATE", *self.target.address, "", 0, timeout_ms, *options, "KEYS", *keys)
        return str(self.ask_all(self.source, [command])[0])

    def time_out(self, key=JOBS):
        """Let MIGRATE time out while the target has the key, and waits for its replica."""
        replica = self.replica(1)
        replica.pause()
        assert self.migrate(key, timeout_ms=50).startswith("IOERR")
        assert has(self.target, key)
        replica.resume()
        self.run(50)

    def follow_redirect(self, *command):
        (reply,) = self.ask_all(self.owner_of(0), [command])
        if str(reply).startswith("ASK"):
            return self.ask_all(self.target, [("ASKING",), command])[1]
        return reply

    def pop(self):
        return self.follow_redirect("LPOP", JOBS)

    def stop(self, node):
        self.connect(node).send(("SHUTDOWN",))
        self.run_until(lambda: not node.is_alive, "the node exits")

    def settle(self):
        self.run(300)
        self.run_until(self.is_settled, "the nodes agree")

    def restart(self, shard):
        nodes = [self.primary(shard), self.replica(shard)]
        for node in reversed(nodes):
            self.stop(node)
        for node in nodes:
            node.start()
            self.run(200)
        self.settle()

    def fail_over(self, shard):
        replica = self.replica(shard)
        self.ask(replica, "CLUSTER", "FAILOVER")
        self.run_until(lambda: replica.server.is_primary, "the replica takes over")
        self.settle()

    def finish_like_redis_cli(self):
        keys = self.ask(self.source, "CLUSTER", "GETKEYSINSLOT", 0, 10)
        assert self.migrate(*keys) == "OK"
        for node in (self.target, self.source):
            self.ask(node, *SETSLOT, "NODE", self.target.id)
        self.settle()

    def fix(self, *options):
        status, report = run_tool(self, "fix", "--yes", "--force", *options)
        assert status == 0, report
        self.settle()
        return report

    def reshard(self, target, *options):
        """Move slot 0, which is the lowest of its owner."""
        ends = ("--from", self.owner_of(0).id, "--to", target.id)
        status, report = run_tool(self, "reshard", *ends, "--slots", "1", "--yes", *options)
        assert status == 0, report
        self.settle()
        assert self.owner_of(0) is target

    def assert_job_is_gone(self):
        assert self.pop() is None
        assert self.follow_redirect("GET", OTHER) == "1"
        assert not any(has(node, JOBS) for node in self.nodes)


def has(node, key):
    return node.server.keyspace.databases[0].stored(key.encode()) is not None


@pytest.fixture
def popped():
    """A move in which the job has been popped on the source, and the target still has it."""
    move = Move()
    move.time_out()
    assert move.pop() == "job"
    return move


@pytest.mark.smoke
def test_the_source_serves_a_deleted_key_until_migrate_has_deleted_its_copy(popped):
    source, target = popped.source, popped.target
    assert popped.pop() is None
    assert popped.ask(source, "EVAL", "return redis.call('LLEN', KEYS[1])", 1, JOBS) == 0
    assert popped.migrate(OTHER) == "OK"
    assert popped.ask(source, "CLUSTER", "COUNTKEYSINSLOT", 0) == 1
    assert "still hold keys" in str(popped.ask_all(source, [(*SETSLOT, "NODE", target.id)]))
    assert popped.migrate(JOBS, options=["COPY"]) == "NOKEY"
    assert has(target, JOBS)
    assert popped.migrate(JOBS) == "NOKEY"
    popped.assert_job_is_gone()
    popped.follow_redirect("RPUSH", JOBS, "next")
    assert has(target, JOBS)
    popped.fail_over(0)
    assert popped.ask(popped.source, "CLUSTER", "GETKEYSINSLOT", 0, 10) == []


def test_a_key_that_is_created_again_moves_with_its_new_value(popped):
    popped.ask(popped.source, "RPUSH", JOBS, "next")
    popped.finish_like_redis_cli()
    assert [popped.pop(), popped.pop()] == ["next", None]


def test_a_target_that_is_down_delays_no_write_and_keeps_the_tombstone_in_place(popped):
    target = popped.target
    target.pause()
    assert popped.migrate(JOBS, timeout_ms=50).startswith("IOERR")
    assert popped.ask_all(popped.source, [("RPUSH", JOBS, "next"), ("DEL", JOBS)]) == [1, 1]
    target.resume()
    popped.finish_like_redis_cli()
    popped.assert_job_is_gone()


def test_a_blocked_reader_is_not_sent_to_the_copy_of_a_deleted_stream():
    move = Move()
    stream = f"{tag_of(0)}stream"
    move.abort()
    move.ask(move.source, "XGROUP", "CREATE", stream, "group", "$", "MKSTREAM")
    move.open_slot()
    move.time_out(stream)
    reader = move.connect(move.source)
    reader.send(("XREADGROUP", "GROUP", "group", "reader", "BLOCK", 0, "STREAMS", stream, ">"))
    move.run(20)
    move.ask(move.source, "DEL", stream)
    move.run_until(lambda: reader.replies, "the reader wakes")
    assert not str(reader.replies[0]).startswith("ASK")


def test_a_durable_target_that_stops_without_answering():
    move = Move(cluster_durable_replicas=1, appendonly=True)
    target, replica = move.target, move.replica(1)
    replica.pause()
    client = move.connect(move.source)
    client.send(("MIGRATE", *target.address, JOBS, 0, 60_000))
    move.run_until(lambda: has(target, JOBS), "the key arrives")
    move.connect(target).send(("SHUTDOWN", "NOW"))
    move.run_until(lambda: client.replies, "MIGRATE ends")
    assert str(client.replies[0]).startswith("IOERR")
    replica.resume()
    target.start()
    move.settle()
    assert move.pop() == "job"
    move.fail_over(0)
    assert move.pop() is None
    move.finish_like_redis_cli()
    move.assert_job_is_gone()


@pytest.mark.parametrize(
    "files",
    [{}, {"appendonly": True}, {"appendonly": True, "aof_use_rdb_preamble": False}],
    ids=["snapshot", "AOF", "AOF of commands"],
)
def test_the_doubt_survives_restarts_and_failovers(files):
    move = Move(**files)
    move.time_out()
    move.restart(0)
    if files:
        move.ask(move.source, "BGREWRITEAOF")
        move.run(500)
        move.restart(0)
    move.fail_over(0)
    assert move.pop() == "job"
    move.fail_over(0)
    assert move.pop() is None
    move.fail_over(1)
    move.fix()
    move.assert_job_is_gone()


@pytest.mark.parametrize("is_synced_anew", [False, True], ids=["own files", "full sync"])
def test_a_restarted_replica_has_the_tombstone(popped, is_synced_anew):
    replica = popped.replica(0)
    popped.stop(replica)
    if is_synced_anew:
        (snapshot,) = [path for path in replica.storage.files if str(path).endswith("dump.rdb")]
        del replica.storage.files[snapshot]
    replica.start()
    popped.settle()
    popped.fail_over(0)
    assert popped.pop() is None


def test_an_aborted_move_can_be_started_again(popped):
    popped.abort()
    assert popped.ask(popped.source, "CLUSTER", "GETKEYSINSLOT", 0, 10) == [OTHER]
    popped.open_slot()
    popped.finish_like_redis_cli()
    popped.assert_job_is_gone()


def test_fix_sets_the_copy_aside_after_an_aborted_move(popped):
    popped.ask(popped.source, *SETSLOT, "STABLE")
    (conflict,) = popped.fix()["conflicts"]
    popped.assert_job_is_gone()
    assert popped.ask(popped.source, "LRANGE", conflict["saved_as"], 0, -1) == ["job"]
    popped.ask(popped.source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", popped.target.id)
    popped.run_until(lambda: popped.source.view.slot_owner[0].id == popped.target.id, "the slot moves")
    popped.settle()
    assert not any(node.server.context.keys_in_doubt.all() for node in popped.nodes)


@pytest.mark.parametrize("options", [(), ("--key-by-key",)], ids=["atomic", "key by key"])
@pytest.mark.parametrize("is_popped_first", [True, False], ids=["tombstone", "key"])
def test_a_third_shard_inherits_the_doubt_of_an_aborted_move(options, is_popped_first):
    move = Move()
    third = move.primary(2)
    move.time_out()
    move.abort()
    if is_popped_first:
        assert move.pop() == "job"
    move.reshard(third, *options)
    move.stop(third)
    third.start()
    move.settle()
    if not is_popped_first:
        assert move.pop() == "job"
    move.fix("--search-multiple-owners")
    move.assert_job_is_gone()


def test_an_inherited_doubt_ends_when_the_slot_reaches_the_old_copy(popped):
    popped.abort()
    popped.reshard(popped.primary(2))
    popped.fail_over(1)
    popped.reshard(popped.target, "--key-by-key")
    popped.assert_job_is_gone()
    assert not any(node.server.context.keys_in_doubt.all() for node in popped.nodes)


def test_a_key_that_is_stored_despite_a_failed_login_is_in_doubt():
    move = Move()
    assert move.migrate(OTHER) == "OK"  # on this cached connection, keys do not wait for the login
    assert "WRONGPASS" in move.migrate(JOBS, options=["AUTH2", "nobody", "wrong"])
    assert has(move.target, JOBS)
    assert [move.pop(), move.pop()] == ["job", None]


def test_a_key_that_an_older_primary_has_moved_does_not_become_a_tombstone(monkeypatch):
    move = Move()
    move.time_out()
    with monkeypatch.context() as older:
        older.setattr(DoubtLog, "_write", lambda *arguments: None)
        move.fail_over(0)
        assert move.migrate(JOBS) == "OK"
    move.fail_over(0)
    move.finish_like_redis_cli()
    assert move.pop() == "job"


def test_a_key_that_moves_while_its_slot_is_closed_does_not_become_a_tombstone():
    move = Move()
    move.time_out()
    move.ask(move.source, *SETSLOT, "STABLE")
    assert move.migrate(JOBS) == "OK"
    move.open_slot()
    move.finish_like_redis_cli()
    assert move.pop() == "job"


def test_an_upgraded_primary_does_not_confirm_a_doubt_that_it_never_had(monkeypatch):
    move = Move()
    move.time_out()
    with monkeypatch.context() as older:
        older.setattr(DoubtLog, "_write", lambda *arguments: None)
        move.fail_over(0)
        assert move.migrate(JOBS) == "OK"
    move.source.server.doubt_log.load({})  # from the older release's files
    move.time_out(OTHER)
    move.fail_over(0)
    move.finish_like_redis_cli()
    assert move.pop() == "job"


def recreate_on_target(move):
    assert move.migrate(JOBS) == "NOKEY"
    assert move.follow_redirect("RPUSH", JOBS, "next") == 1


def test_a_failover_after_a_crash_brings_back_no_tombstone(popped):
    source = popped.source
    replica = popped.replica(0)
    popped.run(50)
    gray_faults.break_link(source, replica, PORT)
    recreate_on_target(popped)
    source.kill()
    popped.run_until(lambda: replica.server.is_primary, "the replica takes over")
    popped.run(500)
    assert popped.pop() == "next"


def test_a_restart_after_a_crash_brings_back_no_tombstone(popped):
    source = popped.source
    popped.stop(popped.replica(0))
    popped.ask(source, "SAVE")
    recreate_on_target(popped)
    source.kill()
    source.start()
    popped.run(5000)
    assert popped.pop() == "next"


@pytest.mark.parametrize("has_left_early", [False, True])
def test_a_failover_after_a_clean_stop_keeps_the_tombstone(popped, has_left_early):
    source = popped.source
    replica = popped.replica(0)
    popped.run(50)
    if has_left_early:
        popped.stop(replica)
    popped.stop(source)
    if has_left_early:
        replica.start()
    popped.run_until(lambda: replica.server.is_primary, "the replica takes over")
    popped.run(500)
    assert popped.pop() is None


def start_migrate(move):
    """Send the list to a target that does not answer yet, because it waits for its replica."""
    move.replica(1).pause()
    move.connect(move.source).send(("MIGRATE", *move.target.address, JOBS, 0, 60_000))
    move.run(50)
    assert has(move.source, JOBS)
    assert has(move.target, JOBS)


@pytest.mark.parametrize("recovery", ["failover", "restart", "durable"])
def test_a_crash_of_the_source_during_migrate_undoes_no_later_pop(recovery):
    move = Move(appendonly=True, cluster_durable_replicas=int(recovery == "durable"))
    source = move.source
    replica = move.replica(0)
    if recovery == "restart":
        move.stop(replica)
    start_migrate(move)
    source.kill()
    move.replica(1).resume()
    if recovery == "restart":
        replica.start()
    else:
        move.run_until(lambda: replica.server.is_primary, "the replica takes over")
    source.start()
    move.settle()
    assert move.source is (source if recovery == "restart" else replica)
    assert [move.pop(), move.pop()] == ["job", None]
    move.fail_over(0)
    move.finish_like_redis_cli()
    move.assert_job_is_gone()


@pytest.mark.parametrize("options", [(), ("REPLACE",)])
def test_an_outdated_key_that_a_crash_brought_back_does_not_delete_newer_writes(options):
    move = Move()
    source = move.source
    replica = move.replica(0)
    start_migrate(move)
    gray_faults.break_link(source, replica, PORT)
    move.replica(1).resume()
    move.run(50)
    assert move.follow_redirect("RPUSH", JOBS, "next") == 2
    source.kill()
    move.run_until(lambda: replica.server.is_primary, "the replica takes over")
    move.run(500)
    assert move.pop() == "job"
    assert move.migrate(JOBS, options=options) == "NOKEY"
    assert move.follow_redirect("LINDEX", JOBS, -1) == "next"


def test_a_promotion_reads_only_the_latest_of_large_batches():
    move = Move()
    keys = [f"{JOBS}{number}".ljust(MAX_SENT_BYTES // 2, "x") for number in range(2)]
    move.abort()
    move.ask_all(move.source, [("SET", key, 1) for key in keys])
    move.ask(move.source, *SETSLOT, "MIGRATING", move.target.id)
    for key in keys:
        assert "MOVED" in move.migrate(key)
    move.fail_over(0)
    in_doubt = move.source.server.context.keys_in_doubt
    assert [key.encode() in in_doubt for key in keys] == [False, True]
