"""During reshards and failovers in durable mode, each search finds every matching document once, or fails.

`SHOAL_SEARCH_SEEDS=100 pytest tests/sim/shard_queries/test_search_faults.py` is a longer run.
"""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from itertools import count

import pytest
from hiredis import ReplyError

from shoal.node.server.cluster.shard_queries.scope import Scope
from tests.sim.durable.durable_shard import wait_for_members
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.tool import run_tool
from tests.support.sizes import SEARCH_SEEDS

SLOTS = (0, 1, 2, 6000, 6001, 12000)
ROUNDS = 4
SEARCH = "FT.SEARCH", "docs", "@color:{red}", "NOCONTENT", "LIMIT", 0, 10_000
AGGREGATE = "FT.AGGREGATE", "docs", "@color:{red}", "LOAD", 1, "@__key"


class Trial:
    """Writers add and update documents, and readers search on any node, while the operator acts."""

    def __init__(self, seed):
        self.cluster = cluster = Cluster(seed, (1, 1, 1), cluster_durable_replicas=1, appendonly=True)
        for shard in cluster.shards:
            wait_for_members(cluster, shard)
        self.rng, self.numbers = cluster.rng, count()
        self.sent, self.acknowledged = set(), set()
        """The red documents."""
        self.outcomes, self.violations = Counter(), []
        cluster.ask(cluster.nodes[0], "FT.CREATE", "docs", "SCHEMA", "color", "TAG", "n", "NUMERIC")
        for client in (self.write, self.write, self.search, self.search):
            client()
        cluster.run(500)

    def exchange(self, node, commands, then, again):
        client = self.cluster.connect(node)

        def end(replies):
            client.socket.close()
            if len(replies) == len(commands):
                then(replies[-1])
            self.cluster.scheduler.after(self.rng.randrange(20), again)

        client.exchange(commands, end, timeout_ms=3000)

    def write(self):
        number, slot = next(self.numbers), self.rng.choice(SLOTS)
        color = "blue" if number % 4 == 0 else "red"
        key = f"{tag_of(slot)}{color}{self.rng.randrange(number // 8 + 1)}"
        command = "HSET", key, "color", color, "n", number

        def note(reply):
            if isinstance(reply, int) and color == "red":
                self.acknowledged.add(key)
            elif str(reply).startswith("ASK "):
                (target,) = [node for node in self.cluster.nodes if f" {node.host}:" in str(reply)]
                self.exchange(target, [("ASKING",), command], note, lambda: None)

        if color == "red":
            self.sent.add(key)
        owner = self.rng.choice(self.cluster.alive).view.slot_owner[slot]
        node = next(
            (node for node in self.cluster.nodes if owner and node.id == owner.id), self.cluster.alive[0]
        )
        self.exchange(node, [command], note, self.write)

    def search(self):
        command, required = self.rng.choice([SEARCH, AGGREGATE]), set(self.acknowledged)

        def check(reply):
            self.outcomes["errors" if isinstance(reply, ReplyError) else "results"] += 1
            if isinstance(reply, ReplyError):
                if not str(reply).startswith(("TRYAGAIN", "CLUSTERDOWN", "LOADING")):
                    self.violations.append(f"unexpected error: {reply}")
                return
            keys = reply[1:] if command is SEARCH else [row[1] for row in reply[1:]]
            if not reply[0] == len(keys) == len(set(keys)):
                self.violations.append("a document counts twice")
            if not required <= set(keys) <= self.sent:
                self.violations.append(f"missing {required - set(keys)}, extra {set(keys) - self.sent}")

        self.exchange(self.rng.choice(self.cluster.alive), [command], check, self.search)

    def move_atomically(self, slot, source, target):
        self.cluster.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id)

    def move_by_key(self, slot, source, target):
        ask = self.cluster.ask
        ask(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
        ask(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
        while keys := ask(source, "CLUSTER", "GETKEYSINSLOT", slot, 1000):
            ask(source, "MIGRATE", *target.address, "", 0, 1000, "KEYS", *sorted(keys)[:2])
        for node in (target, source):
            ask(node, "CLUSTER", "SETSLOT", slot, "NODE", target.id)

    def reshard(self, move, *, kills):
        cluster, slot = self.cluster, self.rng.choice(SLOTS)
        source = cluster.owner_of(slot)
        target = self.rng.choice(
            [node for node in cluster.nodes if node.server.is_primary and node != source]
        )
        victim, delay_ms = self.rng.choice([source, target]), self.rng.randrange(120)
        if kills:
            cluster.scheduler.after(delay_ms, victim.kill)
            cluster.scheduler.after(delay_ms + 300, victim.start)
        with suppress(ReplyError, ValueError):  # a node was killed
            move(slot, source, target)
        cluster.run(450 if kills else 100)
        cluster.run_until(cluster.is_settled, "the cluster recovers")
        if any(node.view.migrating or node.view.importing for node in cluster.nodes):
            self.outcomes["repairs"] += 1
            run_tool(cluster, "fix", "--yes", "--force")
            cluster.run_until(cluster.is_settled, "the slot is closed")
        self.outcomes["moves"] += cluster.owner_of(slot).view.myself.shard_id != source.view.myself.shard_id


@pytest.mark.parametrize("seed", range(SEARCH_SEEDS))
def test_each_search_finds_every_document_once_or_fails(seed):
    trial = Trial(seed)
    for number in range(ROUNDS):
        trial.reshard(trial.move_by_key if number % 2 else trial.move_atomically, kills=number >= 2)
    print(dict(trial.outcomes))
    assert trial.violations == []
    assert trial.outcomes["moves"] >= 2 and trial.outcomes["results"] > trial.outcomes["errors"]


@pytest.mark.parametrize(
    ("name", "bug"),
    [
        ("key_test", lambda scope, context: None),
        (
            "answer",
            lambda scope, context, part: [scope.covered(context).to_bytes(2048, "little"), [], part()],
        ),
    ],
    ids=["a shard answers for all of its keys", "the target of an open slot is not asked"],
)
def test_the_check_notices_a_planted_bug(monkeypatch, name, bug):
    monkeypatch.setattr(Scope, name, bug)
    trial = Trial(0)
    for _ in range(ROUNDS):  # a search must fall into a move of a slot with red documents
        trial.reshard(trial.move_by_key, kills=False)
    assert trial.violations
