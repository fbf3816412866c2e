"""Runs the scenario of a seed on one server without its runtime, and reports its state after each turn."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from random import Random

from shoal.node.dataset.dataset_check import check_dataset
from shoal.node.dataset.digest import keyspace_digest
from shoal.node.server.persistence.aof_state import AofMode
from tests.cluster.stage import A, D
from tests.unit.implementations import feature_grammar
from tests.unit.implementations.grammar import BY_TYPE, CONDITIONS, command
from tests.unit.implementations.script_grammar import ScriptGrammar
from tests.unit.server.client import World
from tests.unit.server.cluster.member import Member

CLIENTS = 3
TURNS = 40


def turns(
    rng: Random, disturbance: float, draw: Callable[[Random, list[str]], bytes] = command, longest: int = 20
) -> Iterator[list[tuple[int, bytes]]]:
    """The reads of each turn, by client. Some end in the middle of a command."""
    patterns = [pattern for kind in rng.sample(sorted(BY_TYPE), 2) for pattern in BY_TYPE[kind]]
    unsent = [b""] * CLIENTS
    for _ in range(TURNS):
        reads = []
        for client in rng.sample(range(CLIENTS), rng.randint(1, CLIENTS)):
            sources = rng.choices(
                [patterns, BY_TYPE["generic"], CONDITIONS],
                [1, 0.2, disturbance],
                k=rng.choice([1, 1, 2, 4, longest]),
            )
            data = unsent[client] + b"".join(draw(rng, source) for source in sources)
            cut = rng.randint(1, len(data)) if rng.random() < 0.15 else len(data)
            reads.append((client, data[:cut]))
            unsent[client] = data[cut:]
        yield reads


def outcomes(
    seed: int, with_scripts: bool = False, with_features: bool = False
) -> Iterator[dict[str, object]]:
    """What each turn leaves behind, and finally the statistics."""
    rng = Random(seed)
    world = _world(rng, may_be_replica=with_features and not with_scripts)
    server, history = world.server, world.server.replication.history
    if rng.random() < 0.8:
        history.keep_backlog(1 << 24)
        server.aof.record(AofMode.ON, recording=True)
    server.active_expiry.is_on = False  # keys that expire together are deleted in any order
    clients, listener = [world.client() for _ in range(CLIENTS)], world.client()
    sessions, admin = [client.session for client in clients], world.client()
    listener("ACL", "SETUSER", "reader", "on", ">secret", "~{b}s*", "+@read", "+reset")
    listener("CONFIG", "SET", "hotkeys-sampling-percentage", 100)
    if seed % 2:
        listener("HOTKEYS", "START", "METRICS", 1, "NET")
    listener("PSUBSCRIBE", "*")
    disturbance = rng.choice([0, 0.02, 0.1])
    scripts = ScriptGrammar(rng) if with_scripts else None
    if scripts:
        scripts.load(world.client())
    # Scripts get short pipelines, because Python keeps the rest of one after a few handovers.
    draw, longest = (scripts.command, 4) if scripts else (command, 20)
    if with_features:
        feature_grammar.log_in(rng, clients)
        draw, longest = feature_grammar.around(draw, server.cluster is not None), 4
    logs_all_requests = False
    for reads in turns(rng, disturbance, draw, longest):
        offset = history.offset
        if with_features and not disturbance:  # with another policy, the order of evictions would differ
            admin("CONFIG", "SET", "maxmemory", int(rng.random() < 0.15))
        received = [(sessions[client], data) for client, data in reads]
        # Python parses all reads before it runs any. That shows if one client affects how another is read.
        if disturbance or with_features or any(session.blocked for session in sessions):
            for session, data in received:
                server.receive(session, data)
                world.pass_time(0)  # with `maxmemory-clients`, a compiled share may end sooner
        else:
            server.receive_all(received)
        world.pass_time(rng.choice([0, 1, 3, 1000]))
        server.traffic.tick()  # keeps the profile from sampling
        if not logs_all_requests:  # a request is logged when it is parsed, which Python does earlier
            server.command_logs.large_requests.entries.clear()
            is_lowered = server.config.commandlog_request_larger_than < 100
            logs_all_requests = is_lowered and not any(session.has_input for session in sessions)
        yield {
            "reads": reads,
            "replies": [_take_output(session) for session in (*sessions, listener.session)],
            "replication stream": history.backlog.read_from(offset + 1, 1 << 24) if history.backlog else b"",
            "AOF": server.aof.take(),
            "keyspace": [getattr(server.keyspace, name) for name in ("hits", "misses", "changes", "expired")],
            "clients": [(s.last_entry and s.last_entry.spec.name, s.last_seen_ms) for s in sessions],
            "watched": [([key for _, key in s.watched], s.watched_changed) for s in sessions],
            "hot keys": (server.traffic.rates.hottest, server.traffic.rates.last_samples),
            "have written": [session.write_offset > offset for session in sessions],
        }
    check_dataset(server.keyspace)
    yield _totals(server)


def _world(rng: Random, may_be_replica: bool) -> World:
    if rng.random() >= (0.5 if may_be_replica else 0.3):
        return World(databases=2)
    member = Member(rng.choice([A, A, D]) if may_be_replica else A)
    member.set_cluster_ok(True)
    if member.cluster.view.myself.is_replica:
        member.server.keyspace.databases[0].set(b"{b}s", b"copied")
        member.server.gates.is_primary = False
    return member


def _totals(server) -> dict[str, object]:
    entries, logs = server.dispatcher.all_entries, server.command_logs.by_type
    slots, profile = server.traffic.slots, server.traffic.profile
    return {
        "data": keyspace_digest(server.keyspace),
        "calls": {
            entry.spec.name: (entry.calls, entry.failed_calls, entry.rejected_calls) for entry in entries
        },
        "slots": slots and _nonzero(slots.cells),
        "profile": profile and profile.net_bytes.by_key,
        "denials": {reason.name: count for reason, count in server.acl.denied.items()},
        "errors": server.statistics.error_counts,
        "input": (server.statistics.reads, server.statistics.input_bytes),
        "logs": {name: [entry.arguments for entry in log.entries] for name, log in logs.items()},
    }


def _nonzero(cells: memoryview) -> dict[int, int]:
    indexes = (found.start() // cells.itemsize for found in re.finditer(rb"[^\0]", cells.tobytes()))
    return {index: cells[index] for index in indexes}


def _take_output(session) -> bytes:
    output = b"".join(session.out)
    assert session.out_bytes == len(output)
    session.out.clear()
    session.out_bytes = 0
    return output
