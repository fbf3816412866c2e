"""The cached masks always equal a fresh computation from the state that they summarize."""

from __future__ import annotations

from random import Random

import pytest

from shoal.cluster.effects import ClusterStateChanged, TopologyChanged
from shoal.cluster.events import Tick
from shoal.node.server.persistence.aof_state import AofMode
from shoal.node.server.state.client_state import ReplyMode
from shoal.node.server.state.command_entry import NOT_SERVED, SERVED
from shoal.node.server.state.effects import MigrateKeys
from tests.cluster.stage import A, B
from tests.unit.server.client import World
from tests.unit.server.cluster.member import Member

CLIENT_COMMANDS = (
    *("MULTI", "EXEC", "DISCARD", "RESET", "RESET", "RESET", "PING", "HELLO 3"),
    *("SUBSCRIBE c", "UNSUBSCRIBE", "READONLY", "READWRITE", "ASKING", "PSYNC ? -1"),
    *(
        "CLIENT REPLY OFF",
        "CLIENT REPLY SKIP",
        "CLIENT REPLY ON",
        "CLIENT NO-TOUCH ON",
        "CLIENT NO-TOUCH OFF",
    ),
    *("CLIENT TRACKING ON", "CLIENT TRACKING ON REDIRECT {other}", "CLIENT TRACKING OFF"),
    *("AUTH ann x", "AUTH secret", "CONFIG SET requirepass secret", "CONFIG SET requirepass ''"),
    *("ACL SETUSER ann on nopass ~* &* +@all", "ACL SETUSER ann on nopass -get", "ACL DELUSER ann"),
    *("ACL SETUSER default -get", "ACL SETUSER default +@all"),
)


def fresh_session_flags(session):
    restricted = session.user.is_limited
    is_special = (
        not (session.authenticated or session.server.acl.default.is_open)
        or session.subscriptions is not None
        or session.reply_mode is not ReplyMode.ON
        or any((session.asking, session.no_touch))
        or any((session.is_redirect_target, session.is_replica_link))
    )
    return restricted, is_special


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_session_flags_follow_random_commands(seed):
    rng, world, seen = Random(seed), Member(A), set()
    world.set_cluster_ok(True)
    clients = [world.client() for _ in range(4)]
    for _ in range(1500):
        line = rng.choice(CLIENT_COMMANDS).format(other=rng.choice(clients).session.id)
        rng.choice(clients).send(line.encode() + b"\r\n")
        if rng.random() < 0.1:
            world.server.disconnect(clients.pop(0).session)
            clients.append(world.client())
        for client in clients:
            flags = client.session.restricted, bool(client.closed_gates("GET"))
            if client.session.id in world.server.sessions:
                assert flags == fresh_session_flags(client.session), line
            seen.add(flags)
    assert len(seen) == 4


class Conditions(World):
    """A server, and pairs of actions that raise and clear each condition of its gates."""

    def __init__(self):
        super().__init__(save=((60, 1),), busy_reply_threshold=1)
        self.timer.step_us = 2000
        server, aof = self.server, self.server.aof
        self.pairs = [
            ("CLIENT PAUSE 20 WRITE", "CLIENT UNPAUSE"),
            ("REPLICAOF 127.0.0.1 1", "REPLICAOF NO ONE"),
            ("CONFIG SET replica-serve-stale-data no", "CONFIG SET replica-serve-stale-data yes"),
            ("CONFIG SET min-replicas-to-write 1", "CONFIG SET min-replicas-to-write 0"),
            ("CONFIG SET min-replicas-max-lag 0", "CONFIG SET min-replicas-max-lag 10"),
            ("CONFIG SET stop-writes-on-bgsave-error no", "CONFIG SET stop-writes-on-bgsave-error yes"),
            ("CONFIG SET save ''", "CONFIG SET save '60 1'"),
            ("CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"),
            ("CONFIG SET commandlog-reply-larger-than 0", "CONFIG SET commandlog-reply-larger-than -1"),
            ("EVAL 'while true do end' 0", "SCRIPT KILL"),
            ("MONITOR", self.disconnect_all),
            ("PSYNC ? -1", self.disconnect_all),
            ("MIGRATE 127.0.0.1 1 k 0 1000", self.fail_migrations),
            (server.begin_loading, server.end_loading),
            (
                lambda: aof.record(AofMode.ON, recording=True),
                lambda: aof.record(AofMode.OFF, recording=False),
            ),
            assignments(aof, "write_error", "full", None),
            assignments(aof, "sync_error", "broken", None),
            assignments(server.gates, "last_save_ok", False, True),
            assignments(server.pause, "shutdown_until_ms", 1 << 62, 0),
        ]
        self.observer = self.client()
        self.observer("SET", "k", "v")

    def disconnect_all(self):
        for session in list(self.server.sessions.values()):
            self.server.disconnect(session)

    def fail_migrations(self):
        for effect in self.server.take_effects():
            if isinstance(effect, MigrateKeys):
                self.server.keys_in_flight.finish(effect, [], "IOERR")

    def do(self, action):
        """Perform an action and a turn, and check the flags after each."""
        if isinstance(action, str):
            self.client().send(action.encode() + b"\r\n")
        else:
            action()
        assert cached_flags(self) == fresh_flags(self.server), action
        self.pass_time(10)
        assert cached_flags(self) == fresh_flags(self.server), action


def assignments(owner, name, *values):
    return tuple(lambda value=value: setattr(owner, name, value) for value in values)


def are_open(client):
    return not client.closed_gates("GET"), not client.closed_gates("SET")


def cached_flags(world):
    gates, keyspace = world.server.gates, world.server.keyspace
    return *are_open(world.observer), gates.is_stale_replica, keyspace.owns_expiry, keyspace.is_propagating


def fresh_flags(server):
    config, gates, pause, link = server.config, server.gates, server.pause, server.replication.primary_link
    is_paused = pause.operator_until_ms or pause.failover_until_ms or pause.shutdown_until_ms
    is_stale = link is not None and not link.is_connected and not config.replica_serve_stale_data
    is_loading = server.rdb.loading is not None
    reads = not (
        is_loading
        or is_stale
        or is_paused
        or server.monitors.sessions
        or server.scripts.busy
        or config.commandlog_reply_larger_than == 0
    )
    writes = reads and not (
        link is not None
        or gates.migrating_keys
        or (config.min_replicas_to_write and config.min_replicas_max_lag)
        or (config.save and config.stop_writes_on_bgsave_error and not gates.last_save_ok)
        or server.aof.write_error
        or server.aof.sync_error
        or gates.is_out_of_memory
    )
    owns_expiry = link is None and not is_paused and not is_loading
    if server.scripts.busy:  # it ends under the rule that it began with
        owns_expiry = server.keyspace.owns_expiry
    is_propagating = server.aof.is_recording or server.replication.history.backlog is not None
    return reads, writes, is_stale, owns_expiry, is_propagating


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_server_flags_follow_random_conditions(seed):
    """Only three conditions overlap at a time. With more, a closed gate would hide a missed update."""
    rng, world, seen = Random(seed), Conditions(), set()
    for _ in range(150):
        pairs = rng.sample(world.pairs, 3)
        raising, clearing = zip(*pairs, strict=True)
        # One condition can make the server refuse the command that clears another, so clearing is repeated.
        for action in (*raising, *rng.sample(clearing, 3) * 3):
            world.do(action)
            seen.add(are_open(world.observer))
    assert seen == {(True, True), (True, False), (False, False)}


def test_keys_in_flight_close_the_same_gates_without_an_update_of_all(monkeypatch):
    world = World()
    gates, expected = world.server.gates, {}
    for keys in (frozenset({b"k"}), frozenset()):
        gates.migrating_keys = keys
        expected[keys] = gates.closed_now()
    monkeypatch.delattr(type(gates), "_update")
    for keys, closed in expected.items():
        gates.set_migrating_keys(keys)
        assert (gates.migrating_keys, gates.closed_now()) == (keys, closed)
        assert bool(world.server.keyspace.observers.bookkeeping) == bool(keys), "the write guard follows"


def test_served_slots_follow_random_slot_changes():
    rng, member, seen = Random(0), Member(A), set()
    view, gates = member.cluster.view, member.server.gates
    slots = (0, 1, 8000, 8001)
    changes = [
        f"SETSLOT {{}} {how}"
        for how in (f"MIGRATING {B}", f"IMPORTING {B}", f"NODE {A}", f"NODE {B}", "STABLE")
    ]
    for _ in range(200):
        change = rng.choice([*changes, "DELSLOTS {}", "ADDSLOTS {}"]).format(rng.choice(slots))
        member.client().send(f"CLUSTER {change}\r\n".encode())  # SETSLOT NODE may wait for the other node
        member.pass_time(20)
        member.cluster.step(Tick())
        for effect in member.server.take_effects():
            if isinstance(effect, TopologyChanged | ClusterStateChanged):
                member.cluster.apply(effect)
        assert are_open(member.client()) == (view.state_ok,) * 2
        for slot in slots:
            is_open = slot in view.importing or slot in view.migrating
            is_ours = view.slot_owner[slot] is view.myself
            assert gates.served[slot] == (SERVED if is_ours and not is_open else NOT_SERVED)
            seen.add((is_ours, is_open))
    assert len(seen) == 4
