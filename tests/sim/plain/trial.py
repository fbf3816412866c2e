"""Plain clients on random entries, through a few episodes. After each, the cluster settles and is checked.

| Episode | What clients may notice |
|---|---|
| A manual failover, a migration or CLIENT PAUSE | Nothing. Only subscribers may be disconnected. |
| A shard is dead or silent | Nothing, unless they use that shard or have their entry in it |
| Connections break, also while a slot moves key by key | Disconnects |
| A lagging replica takes over, or faults overlap | Also errors, stale reads and, by default, lost writes |

The actors check each reply (`lists.py`, `queues.py`, `readers.py`). In the end, all are served again, the
history has no anomaly, and nothing is left of the clients.
"""

from __future__ import annotations

from functools import partial
from random import Random
from typing import Any

from shoal.cluster.slots import SLOT_COUNT
from tests.sim.checkers import Violation
from tests.sim.checkers.datasets import is_in_sync
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import PLAIN_PORT, Node
from tests.sim.plain.actor import SLOTS, Episode, Place, Stage
from tests.sim.plain.faults import BURST_MS, OF_CONNECTIONS, OF_NODES, OUTAGE_MS, PLANNED, Faults
from tests.sim.plain.lists import Appender, Lists, Waiter, Watcher, check_history
from tests.sim.plain.queues import Producer, Worker
from tests.sim.plain.readers import KINDS_OF_CHANNEL, Publisher, Scanner, Subscriber, constant_keys
from tests.sim.plain.retries import Retrier

_THIRDS = (5461, 5461, SLOT_COUNT - 2 * 5461)
_DURABLE = {"cluster_durable_replicas": 1}
LAYOUTS: list[tuple[tuple[int, ...], tuple[int, ...], dict[str, Any]]] = [
    ((1, 1, 0, 0), (*_THIRDS, 0), {}),  # with a spare
    ((1, 1, 1), _THIRDS, _DURABLE),
    ((2, 1, 0), _THIRDS, {}),
    ((2, 1), (), {"cluster_replicas_vote": True, **_DURABLE}),
    ((2,), (), {"cluster_replicas_vote": True, "cluster_single_shard": True, **_DURABLE}),
]
"""The replicas and the number of slots of each shard, and directives."""


class Trial:
    """The seed selects the layout. `focus` is a name in EPISODES, and leaves out the others."""

    def __init__(self, seed: int, focus: str = "") -> None:
        self._focus = focus
        replicas, slot_counts, directives = LAYOUTS[seed % len(LAYOUTS)]
        self.rng = rng = Random(seed)
        self.cluster = Cluster(
            seed,
            replicas,
            slot_counts,
            appendonly=True,
            at_least_once_pops=rng.random() < 0.6,
            cluster_allow_replica_migration=False,
            cluster_databases=3,
            cluster_plain_split_transactions=True,
            cluster_require_full_coverage=False,
            cluster_whole_databases=True,
            notify_keyspace_events="K$",
            repl_timeout=20,  # ends a sync whose primary lost power before `run_until` gives up
            **directives,
        )
        self.cluster.network.split_share = rng.choice([0, 0.2])
        self.stage = Stage(
            self.cluster, rng, is_durable=_DURABLE.items() <= directives.items(), counts=self.cluster.counts
        )
        self.places = [*(Place(0, slot) for slot in SLOTS), Place.whole(rng.randint(1, 2))]
        self._lists, self._faults = Lists(self.stage, self.places), Faults(self.stage, self.places)

    def run(self) -> None:
        """Raises Violation."""
        self._fill()
        self._cast()
        episodes = [EPISODES[self._focus]] if self._focus else [*EPISODES.values(), *[Trial._storm] * 2]
        for episode in [*self.rng.choices(episodes, k=3), Trial._calm]:
            self.stage.is_active = True
            episode(self)
            self._settle()
        check_history(self.stage, self._lists, self._read_lists())
        self._check_leaks()

    def _ask(self, place: Place, commands: list[Any]) -> list[Any]:
        return self.cluster.ask_all(
            self.cluster.nodes[0], [("SELECT", place.database), *commands], port=PLAIN_PORT
        )[1:]

    def _fill(self) -> None:
        for place in self.places:
            self._ask(place, [("SET", key, key) for key in constant_keys(place)])
        self._settle()

    def _cast(self) -> None:
        stage, rng, lists, (*spread, whole) = self.stage, self.rng, self._lists, self.places
        for places in (spread, spread, [rng.choice(spread)], [whole], [whole]):
            Appender(stage, places, lists)
        choices = [spread, [rng.choice(spread)], [whole], [whole]]
        Watcher(stage, rng.choice(choices), lists)
        for _ in range(2):
            Waiter(stage, rng.choice(choices), lists)
        Scanner(stage, rng.choice([spread, spread, [whole]]))
        Producer(stage, Worker(stage, rng.choice([*spread, whole, whole])))
        Publisher(stage, Subscriber(stage, rng.choice([*spread, whole, whole]), rng.choice(KINDS_OF_CHANNEL)))
        Retrier(stage, [rng.choice(spread), whole])
        for node in self.cluster.nodes:
            node.after_turn = lists.observe

    # --- episodes ----------------------------------------------------------------------------------

    def _begin(self, episode: Episode) -> None:
        self.stage.episode = episode
        self.stage.note(f"episode: {episode.name}")
        self.stage.burst(BURST_MS)
        self.cluster.run(BURST_MS)

    def _calm(self) -> None:
        self._begin(Episode("nothing", is_harmless=True))

    def _fail_over(self) -> None:
        self._begin(Episode("a manual failover", is_harmless=True))
        self._faults.strike(Faults.fail_over, 0)

    def _move_atomically(self) -> None:
        self._begin(Episode("an atomic migration", is_harmless=True))
        self._faults.strike(Faults.move_atomically, 0)

    def _move_by_key(self) -> None:
        self._begin(Episode("a migration key by key", is_harmless=True, holds_slots=True))
        self._faults.move_by_key(self.rng.choice(SLOTS))

    def _pause_clients(self) -> None:
        self._begin(Episode("CLIENT PAUSE", is_harmless=True, holds_slots=True))
        self._faults.strike(Faults.pause_clients, 0)

    def _lose_writes(self) -> None:
        """It aims at a waiter, whose first write is then among the lost ones."""
        waiter = next(actor for actor in self.stage.actors if isinstance(actor, Waiter))
        owner = self.cluster.owner_of(self.rng.choice(waiter.places).slot)
        self._faults.kill_ahead_of_replicas(owner, outage_ms=OUTAGE_MS)
        self._begin(Episode("a failover to a lagging replica", may_lose_writes=True))

    def _lose_shard(self) -> None:
        cluster, faults = self.cluster, self._faults
        if len(cluster.shards) < 3:  # the others would be no majority
            self._storm()
            return
        owner = cluster.owner_of(self.rng.choice(self.places).slot)
        shard, slots = faults.shard_of(owner), frozenset(owner.view.myself.slots())
        self._begin(Episode("a lost shard", True, is_harmless=True, dead_nodes=shard, dead_slots=slots))
        is_silent = self.rng.random() < 0.5
        for node in shard:
            node.pause() if is_silent else node.kill()
            faults.later(OUTAGE_MS, node.resume if is_silent else node.start)
        for delay_ms in (0, OUTAGE_MS // 2, OUTAGE_MS):
            faults.later(delay_ms, partial(self.stage.burst, BURST_MS))

    def _break_connections(self) -> None:
        self._begin(Episode("broken connections"))
        for _ in range(3):
            self._faults.strike(self.rng.choice(OF_CONNECTIONS), self.rng.randrange(150))
        if self.rng.random() < 0.3:
            self._faults.move_by_key(self.rng.choice(SLOTS))

    def _storm(self) -> None:
        self._begin(Episode("a storm", may_lose_writes=True))
        self._faults.may_cut_power, delay_ms = True, 0
        for _ in range(self.rng.randint(1, 4)):
            self._faults.strike(self.rng.choice([*OF_NODES, *OF_CONNECTIONS, *PLANNED, *PLANNED]), delay_ms)
            delay_ms += self.rng.choice([0, 30, 100, 1500])

    # --- checks ------------------------------------------------------------------------------------

    def _settle(self) -> None:
        cluster, stage = self.cluster, self.stage
        cluster.run_until(lambda: self._faults.have_ended, "the faults end")
        cluster.network.send_keepalives()
        cluster.run_until(self._is_steady, "the cluster settles", every_ms=50)
        stage.is_active = False
        stage.burst(0)
        cluster.run_until(lambda: all(actor.is_idle for actor in stage.actors), "all clients are answered")
        cluster.run(120)  # abandoned pops return, and messages arrive
        cluster.run_until(lambda: self._is_steady() and self._are_in_sync(), "the replicas catch up")
        for node in cluster.nodes:
            node.fsync_aof()
        for actor in stage.actors:
            actor.check()
        if crashes := [line for line in cluster.log if "internal error" in line]:
            raise Violation(crashes[0])

    def _is_steady(self) -> bool:
        gates = [node.server.gates for node in self.cluster.nodes]
        is_held = any(each.pause.until_ms or each.durability_problem or each.cannot_confirm for each in gates)
        return self.cluster.alive == self.cluster.nodes and not is_held and self.cluster.is_settled()

    def _are_in_sync(self) -> bool:
        by_id = {node.id: node for node in self.cluster.nodes}
        return all(is_in_sync(node, by_id[node.view.myself.shard_primary.id]) for node in by_id.values())

    def _read_lists(self) -> dict[bytes, list[bytes]]:
        final = {}
        for place in self.places:
            keys = [key for key, its_place in self._lists.place_of.items() if its_place == place]
            lists = self._ask(place, [("LRANGE", key, 0, -1) for key in keys])
            final |= {
                key: [each.encode() for each in values] for key, values in zip(keys, lists, strict=True)
            }
            constants = [key.decode() for key in constant_keys(place)]
            if self._ask(place, [("MGET", *constants)]) != [constants]:
                raise Violation(f"lost: the constant keys of {place}")
        return final

    def _check_leaks(self) -> None:
        for actor in self.stage.actors:
            actor.hang_up()
        self.cluster.run(100)
        for node in self.cluster.nodes:
            if leaks := [name for name, left in _remains_of_clients(node).items() if left]:
                raise Violation(f"leak: {node} still has {leaks}")
        opened = sum(len(node.server.plain_port.forwarding.pool.upstreams) for node in self.cluster.nodes)
        served = sum(each.is_link for node in self.cluster.nodes for each in node.server.sessions.values())
        if opened != served:
            raise Violation(f"leak: the entries have {opened} links, but the other ends have {served}")


EPISODES = {
    "failover": Trial._fail_over,
    "migration": Trial._move_atomically,
    "key-by-key": Trial._move_by_key,
    "lost-shard": Trial._lose_shard,
    "connections": Trial._break_connections,
    "lost-writes": Trial._lose_writes,
    "storm": Trial._storm,
    "pause": Trial._pause_clients,
}


def _remains_of_clients(node: Node) -> dict[str, object]:
    server, forwarding = node.server, node.server.plain_port.forwarding
    sessions, links = server.sessions.values(), forwarding.pool.upstreams
    return {
        "clients": any(each.is_on_plain_port for each in sessions),
        "links of a client": any(not each.is_shared for each in links.values()),
        "requests": any(link.requests for link in links),
        "retries": forwarding._retries,
        "subscribers": forwarding.route_watchers,
        "links that wait or skip": any(each.is_link and (each.blocked or each.divert) for each in sessions),
        "remembered pops": server.is_primary and server.context.pops.by_number,
    }
