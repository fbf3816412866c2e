"""Whole nodes in virtual time, which get random requests while something happens to their cluster.

A situation knows the nodes only by their connections and files. The one exception is `_run_busy_script`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from random import Random
from typing import Any, ClassVar
from zlib import crc32

from hiredis import ReplyError, pack_command

from shoal.cluster.slots import SLOT_COUNT, home_slot, key_slot
from shoal.node.resp.writer import encode_command
from shoal.node.server.clients.nacks import FENCE, NACK
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.links import WHOLE, opening
from tests.sim.nodes.network import Socket
from tests.sim.nodes.node import PLAIN_PORT, PORT, Node
from tests.unit.implementations import grammar
from tests.unit.implementations.mixed_grammar import BLOCKING, LIMITED_USER, MixedGrammar
from tests.unit.implementations.wiretap import Wiretap
from tests.unit.server.client import SteppingClock

Outcome = dict[str, object]
SLOT = key_slot(b"b")
ROUNDS, STEPS = 6, 20
_MULTI = encode_command([b"MULTI"])
_TIMES = re.compile(r"usec\w*=[\d.]+,")


class Situation:
    """A primary with a replica. Both have an AOF. Subclasses change the cluster, and disturb it."""

    replicas: tuple[int, ...] = (1,)
    slot_counts: tuple[int, ...] = ()
    directives: ClassVar[dict[str, object]] = {}
    subjects: ClassVar[list[str]] = []
    """Patterns of commands that come up often."""
    evidence = ("QUEUED", "NOPERM", "user_script", "from a script")
    """Texts that show in the outcomes of most seeds, if the situation does come about."""

    def __init__(self, seed: int) -> None:
        self.rng = rng = Random(f"{type(self).__name__} {seed}")
        directives = {"appendonly": True, "cluster_databases": 2, "busy_reply_threshold": 1}
        self.cluster = cluster = Cluster(
            seed, self.replicas, self.slot_counts, **directives | self.directives
        )
        cluster.network.max_delay_ms = 1
        self.primary, self.other = cluster.nodes[0], cluster.nodes[-1]
        self.grammar, self.tap = MixedGrammar(rng, self.subjects), Wiretap(cluster)
        self._admins = {node: cluster.connect(node) for node in cluster.nodes}
        self._clocks = {node: SteppingClock() for node in cluster.nodes}
        for node in cluster.nodes:
            self._prepare(node)
        self._homes = [self.primary] * 4 + [self.other]
        self._clients = [self._connect(index) for index in range(len(self._homes))]
        self._unsent = [b""] * len(self._homes)
        self._reads: list[tuple[int, bytes]] = []

    def _prepare(self, node: Node) -> None:
        self.tap.names[self._admins[node].socket.peer] = None
        node.clock_ns = self._clocks[node]
        self.tell(node, "ACL SETUSER admin on nopass ~* &* +@all", "AUTH admin any", LIMITED_USER)
        self.tell(node, "ACL SETUSER reader on >secret ~{b}s* +@read +reset")
        self.tell(node, "DEBUG SET-ACTIVE-EXPIRE 0")  # keys that expire together are deleted in any order
        self.ask(node, "FUNCTION", "LOAD", self.grammar.library)
        self.cluster.connect(node).send(("PSUBSCRIBE", "*"), ("SSUBSCRIBE", "{b}news"))

    def _connect(self, index: int) -> Socket:
        socket = self.cluster.network.connect("127.0.0.1", self._homes[index].address)
        self.tap.names[socket.peer] = f"replies to client {index}"
        if self._homes[index] is not self.primary:
            socket.send(b"READONLY\r\n")
        return socket

    def ask(self, node: Node, *command: str | int) -> Any:
        """Run a command as the operator. An error comes back as its text."""
        results: list[list[Any]] = []
        self._admins[node].exchange([command], results.append)
        self.cluster.run_until(lambda: results, f"{node} replies to {command}", every_ms=2)
        ((reply,),) = results
        return str(reply) if isinstance(reply, ReplyError) else reply

    def tell(self, node: Node, *commands: str) -> None:
        for command in commands:
            assert self.ask(node, *command.split()) == "OK", command

    # --- the course of a scenario ------------------------------------------------------------------

    def outcomes(self) -> Iterator[Outcome]:
        """What each step leaves behind, the statistics of each round, and finally the stored data."""
        for number in range(ROUNDS):
            self._begin_round()
            yield from self.round(number)
            self.cluster.run(30)
            yield self.tap.take() | self.statistics()
        yield self._stored_data()

    def round(self, number: int) -> Iterator[Outcome]:
        yield from self.traffic(STEPS)

    def traffic(self, steps: int) -> Iterator[Outcome]:
        for _ in range(steps):
            self._send_requests(self.rng.sample(range(len(self._clients)), self.rng.randint(1, 4)))
            self.cluster.run(self.rng.choice([0, 0, 1, 3]))
            yield self._outcome()

    def _outcome(self) -> Outcome:
        reads, self._reads = self._reads, []
        return {"reads": reads} | self.tap.take()

    def _begin_round(self) -> None:
        """Undo most of what keeps commands from the compiled code."""
        self.grammar.change_subject()
        slow_us = self.rng.choice([0, 10_000, 10_000])
        for node in self.cluster.nodes:
            self.tell(
                node,
                f"CONFIG SET slowlog-log-slower-than {slow_us} slowlog-max-len 1000 min-replicas-to-write 0"
                " commandlog-request-larger-than -1 commandlog-reply-larger-than -1",
                "ACL SETUSER default +@all",
            )
        for index in self.rng.sample(range(len(self._clients)), 3):
            self._clients[index].close()

    def _send_requests(self, clients: list[int]) -> None:
        """Some reads end in the middle of a command."""
        rng, reads = self.rng, []
        for client in clients:
            self._reconnect_if_closed(client)
            requests = [self.request(client) for _ in range(rng.choice([1, 1, 1, 2, 4]))]
            data = self._unsent[client] + b"".join(requests)
            cut = rng.randint(1, len(data)) if rng.random() < 0.15 else len(data)
            reads.append((client, data[:cut]))
            self._unsent[client] = data[cut:]
        self._deliver(reads)

    def request(self, client: int) -> bytes:
        return self.grammar.request()

    def _reconnect_if_closed(self, client: int) -> None:
        if not self._clients[client].is_open:
            self._clients[client], self._unsent[client] = self._connect(client), b""
            self.cluster.run(1)

    def _deliver(self, reads: list[tuple[int, bytes]]) -> None:
        """Let each node find all of its reads in one turn."""
        self._reads += reads
        for client, data in reads:
            self._clients[client].send(data)
        for node in self.cluster.nodes:
            node.pause()
        self.cluster.run(1)
        for node in self.cluster.nodes:
            node.resume()

    def _run_busy_script(self) -> Iterator[Outcome]:
        """Suspend a script, let other clients in, and perhaps kill it.

        The builds read the clock and poll at different points. So the clock moves only until the script is
        suspended, and the rest of the script takes no virtual time.
        """
        node, clock = self.primary, self._clocks[self.primary]
        for client in (0, 3):  # they may be in any state
            self._clients[client].close()
        self.cluster.run(30)
        for client in range(4):
            self._reconnect_if_closed(client)
        clock.step_us = 40
        self._deliver([(0, self.grammar.busy_script())])
        clock.step_us = 0
        self._send_requests([1, 2])
        if self.rng.random() < 0.6:
            self._deliver([(3, encode_command([b"SCRIPT", b"KILL"]))])
        while node.server.wants_turn:
            node.process.run(lambda: node.process.runtime.reactor.turn([]))
        yield self._outcome()

    def statistics(self) -> Outcome:
        found: Outcome = {}
        for node in self.cluster.nodes:
            info = _TIMES.sub("", self.ask(node, "INFO", "commandstats", "errorstats", "keyspace"))
            slow_log = self.ask(node, "SLOWLOG", "GET", -1)
            self.tell(node, "SLOWLOG RESET")
            found |= {
                f"INFO of {node}": sorted(info.split()),  # the order of commands follows that of imports
                f"slow log of {node}": [
                    (entry[0], sorted(entry[3]) if entry[3][0] == "DEL" else entry[3], *entry[4:])
                    for entry in slow_log
                ],
                f"ACL log of {node}": [entry[:10] for entry in self.ask(node, "ACL", "LOG", 128)],
                f"data of {node}": self.ask(node, "DEBUG", "DIGEST"),
            }
        return found

    def _stored_data(self) -> Outcome:
        found = self.tap.snapshots()
        for node in self.cluster.nodes:
            self.tell(node, "DEBUG CHECK-DATASET", "DEBUG LOADAOF")
            found[f"data from the AOF of {node}"] = self.ask(node, "DEBUG", "DIGEST")
        return found


class BlockedClients(Situation):
    """In one round, the primary is full."""

    subjects, evidence = BLOCKING, ("*-1", "XCLAIM", "-OOM")

    def round(self, number: int) -> Iterator[Outcome]:
        self.tell(self.primary, f"CONFIG SET maxmemory {int(number == 2)} maxmemory-policy noeviction")
        yield from self.traffic(STEPS)


class BusyScripts(Situation):
    evidence = ("-BUSY Redis", "-UNKILLABLE", "killed by user")

    def round(self, number: int) -> Iterator[Outcome]:
        for _ in range(2):
            yield from self.traffic(STEPS // 4)
            yield from self._run_busy_script()


class DurableMode(Situation):
    """The replica falls silent, so that replies are held. In one round, it stays so until commands fail."""

    directives: ClassVar = {"cluster_durable_replicas": 1}
    evidence = ("GETACK", "-CLUSTERDOWN Too few replicas")

    def round(self, number: int) -> Iterator[Outcome]:
        is_linearizable = self.rng.choice(["yes", "no", "no"])
        self.tell(self.primary, f"CONFIG SET cluster-durable-linearizable-reads {is_linearizable}")
        for _ in range(2):
            yield from self.traffic(STEPS // 4)
            self.cluster.network.cut([self.primary.host], [self.other.host], PORT)
            yield from self.traffic(STEPS // 4)
            if number == 3:
                self.ask(self.primary, "CLIENT", "KILL", "TYPE", "replica")
                self.cluster.run(1100)
                yield from self.traffic(STEPS // 4)
            self.cluster.network.heal()


class SingleShard(Situation):
    """Keys may be in different slots. The nodes change roles."""

    directives: ClassVar = {"cluster_single_shard": True}
    evidence = ("-READONLY",)

    def round(self, number: int) -> Iterator[Outcome]:
        if number in (3, 4):
            self.tell(self.other if number == 3 else self.primary, "CLUSTER FAILOVER")
        yield from self.traffic(STEPS)
        self.cluster.run_until(self.cluster.is_settled, "the roles have changed")


class Snapshots(Situation):
    """Each round runs during a slow snapshot or rewrite of the AOF."""

    evidence = ("rdb_bgsave_in_progress:1", "aof_rewrite_in_progress:1")

    def round(self, number: int) -> Iterator[Outcome]:
        yield from self.traffic(2)
        for node in self.cluster.nodes:
            self.tell(node, "CONFIG SET rdb-key-save-delay 1000000")
            assert "started" in self.ask(node, "BGSAVE" if number % 2 else "BGREWRITEAOF")
        yield from self.traffic(STEPS)
        yield {"running": re.findall(r"\w+_in_progress:1", self.ask(self.primary, "INFO", "persistence"))}
        for node in self.cluster.nodes:
            self.tell(node, "CONFIG SET rdb-key-save-delay 0")
        self.cluster.run(200)
        yield self.tap.snapshots()


class Indexes(Situation):
    subjects = grammar.patterns_in("""
        HSET $hash t $member n $index; HSET $hash t $consumer; HINCRBY $hash n 1; HDEL $hash t; DEL $hash;
        HSET {b}h3 t ann n 1; HSET {b}h4 t ann n 1; PEXPIRE $hash $ttl; RENAME $hash $key; SET $hash v;
        HPEXPIRE $hash $ttl FIELDS 1 n; JSON.SET {b}j $ {"n":1}; JSON.NUMINCRBY {b}j $.n $index; DEL {b}j;
        FT.SEARCH hashes *; FT.SEARCH hashes $consumer WITHSCORES; FT.SEARCH hashes @n:[0,2] SORTBY n;
        FT.SEARCH documents *; FT.AGGREGATE hashes * GROUPBY 0 REDUCE SUM 1 @n""")
    evidence = ("cmdstat_ft.search", "__generated_aliassumn")

    def round(self, number: int) -> Iterator[Outcome]:
        if not self.ask(self.primary, "FT._LIST"):  # at first, and after a flush
            self.ask(self.primary, "DEL", "{b}h2", "{b}h3", "{b}h4")  # existing keys are indexed in any order
            self.tell(
                self.primary,
                "FT.CREATE hashes PREFIX 1 {b}h SCHEMA t TEXT n NUMERIC",
                "FT.CREATE documents ON JSON PREFIX 1 {b}j SCHEMA $.n AS n NUMERIC",
            )
        yield from self.traffic(STEPS)


class TwoShards(Situation):
    """The second shard is one node, and the target of a slot."""

    replicas, slot_counts = (1, 0), (SLOT_COUNT // 2, SLOT_COUNT // 2)
    directives: ClassVar = {"cluster_databases": 1}


class KeyByKey(TwoShards):
    """The slot is open in two of three rounds. In the others, the source gets new keys.

    The target answers every other MIGRATE late, so that many commands meet a key in flight.
    """

    evidence = ("-ASK", "-TRYAGAIN", "RESTORE")

    def request(self, client: int) -> bytes:
        is_asking = self._homes[client] is self.other and self.rng.random() < 0.8
        return encode_command([b"ASKING"]) * is_asking + super().request(client)

    def round(self, number: int) -> Iterator[Outcome]:
        source, target = self.primary, self.other
        if number % 3 == 0:
            for node in (source, target):
                self.tell(node, f"CLUSTER SETSLOT {SLOT} STABLE")
        else:
            self.tell(target, f"CLUSTER SETSLOT {SLOT} IMPORTING {source.id}")
            self.tell(source, f"CLUSTER SETSLOT {SLOT} MIGRATING {target.id}")
        for step in range(4):
            if step % 2:
                self.cluster.network.cut([target.host], [source.host], PORT, one_way=True)
            if number % 3:
                keys = sorted(self.ask(source, "CLUSTER", "GETKEYSINSLOT", SLOT, 100))[:1]
                migrate = ("MIGRATE", *target.address, "", 0, 1000, "REPLACE", "KEYS", *keys)
                self.cluster.connect(source).send(migrate)
            yield from self.traffic(STEPS // 4)
            self.cluster.network.heal()


class AtomicExport(TwoShards):
    """The slot moves in each round. The target falls silent meanwhile, so that writes collect for it."""

    evidence = ("SNAPSHOT-EOF", "FAILOVER-GRANTED")
    slot = SLOT

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.tap.nodes.remove(self.other)  # its AOF has the keys in the order of the snapshot

    def round(self, number: int) -> Iterator[Outcome]:
        source, target = self.primary, self.other
        yield from self.traffic(STEPS // 4)
        self._move(source, target)
        self.cluster.run(4)  # until the target has agreed
        self.cluster.network.cut([target.host], [source.host], PORT, one_way=True)
        yield from self.traffic(STEPS // 2)
        self.cluster.network.heal()
        yield from self.traffic(STEPS // 4)
        self.cluster.run_until(self.cluster.is_settled, "the slot has moved")
        yield self.tap.take() | self.statistics()
        self._move(target, source)
        self.cluster.run_until(self.cluster.is_settled, "the slot is back")
        self.statistics()  # these logs, streams and files have the keys in the order of the snapshot
        self.tap.take()

    def _move(self, source: Node, target: Node) -> None:
        self.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", self.slot, self.slot, "NODE", target.id)


class WholeDatabase(AtomicExport):
    """The clients are links to a database that moves, but for one whose database stays."""

    directives: ClassVar = WHOLE
    evidence = (*AtomicExport.evidence, "MOVED 4096", "another database")
    slot = home_slot(2)

    def __init__(self, seed: int) -> None:
        self._needs_fence: set[int] = set()
        super().__init__(seed)

    def _connect(self, index: int) -> Socket:
        def received(data: bytes) -> None:
            if b"\n" + NACK in b"\n" + data:
                self._needs_fence.add(index)

        socket = super()._connect(index)
        socket.on_data = received
        socket.send(pack_command(opening(self._homes[index], 2 if index else 4)))
        self._needs_fence.discard(index)
        return socket

    def request(self, client: int) -> bytes:
        fence = encode_command([FENCE]) * (client in self._needs_fence)
        self._needs_fence.discard(client)
        return fence + super().request(client)


class PlainClients(TwoShards):
    """Half of the clients start in a whole database. Replies arrive in pieces, also on the links."""

    directives: ClassVar = {"cluster_whole_databases": True}
    evidence = ("PLAIN-LINK", "QUEUED", "NOPERM", "user_script", "one hash tag")

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        # Not random, because the builds may send to two connections in another order.
        self.cluster.network.split_point = lambda data: crc32(data) % (len(data) or 1)

    def _connect(self, index: int) -> Socket:
        entry = self.cluster.nodes[index % len(self.cluster.nodes)]
        socket = self.cluster.network.connect("127.0.0.1", (entry.host, PLAIN_PORT))
        self.tap.names[socket.peer] = f"replies to client {index}"
        socket.send(b"SELECT %d\r\n" % (index % 2))
        return socket

    def request(self, client: int) -> bytes:
        """With PING in it, both builds queue a transaction on the entry. See `PlainTransactions`."""
        return super().request(client).replace(_MULTI, _MULTI + encode_command([b"PING"]))


class PlainTransactions(PlainClients):
    """The compiled loop forwards a whole transaction without queuing it, so QUEUED comes later.

    That would shift other clients' commands. So the clients take turns here, and replies have no times.
    """

    evidence = ("QUEUED", "EXECABORT", "user_script")

    def _begin_round(self) -> None:
        """A client could read the slow log, which differs. See `statistics`."""
        super()._begin_round()
        for node in self.cluster.nodes:
            self.tell(node, "CONFIG SET slowlog-log-slower-than 10000")

    def traffic(self, steps: int) -> Iterator[Outcome]:
        for _ in range(4 * steps):
            client = self.rng.randrange(len(self._clients))
            self._reconnect_if_closed(client)
            self.cluster.run(5)
            self._deliver([(client, self.grammar.request())])
            self.cluster.run(80)
            outcome = self._outcome()
            if f"replies to client {client}" not in outcome:  # its next requests would pile up
                self._clients[client].close()
            yield outcome | {
                name: b"".join(each.values()) for name, each in outcome.items() if "replies" in name
            }

    def statistics(self) -> Outcome:
        """Only an entry that queues counts a MULTI of its own."""
        return {name: each for name, each in super().statistics().items() if name.startswith(("ACL", "data"))}


class PlainFailovers(PlainClients):
    """Commands are handed back, and sent again."""

    evidence = ("PLAIN-FENCE",)

    def round(self, number: int) -> Iterator[Outcome]:
        self.tell(self.primary if number % 2 else self.cluster.nodes[1], "CLUSTER FAILOVER")
        yield from self.traffic(STEPS)
        self.cluster.run_until(self.cluster.is_settled, "the roles have changed")


_KINDS = (Situation, BlockedClients, BusyScripts, DurableMode, SingleShard, Snapshots, Indexes)
_WITH_TWO_SHARDS = (KeyByKey, AtomicExport, WholeDatabase, PlainClients, PlainTransactions, PlainFailovers)
SITUATIONS = {kind.__name__: kind for kind in (*_KINDS, *_WITH_TWO_SHARDS)}


def outcomes(name: str, seed: int) -> Iterator[Outcome]:
    return SITUATIONS[name](seed).outcomes()
