"""A large cluster of real state machines, without servers or data. It starts with all links connected."""

from __future__ import annotations

from collections import Counter, deque
from dataclasses import replace
from functools import partial
from math import inf
from random import Random

from shoal.cluster.bus.messages import Message, MessageFlag, NodeFlag, Ping
from shoal.cluster.bus.versions import CURRENT
from shoal.cluster.bus.wire import encode
from shoal.cluster.effects import Connect, Send
from shoal.cluster.events import Event, LinkClosed, MessageReceived, ReplicationProgress, Tick
from shoal.cluster.health import leader
from shoal.cluster.machine import ClusterMachine
from shoal.cluster.settings import ClusterSettings
from shoal.cluster.slots import SLOT_COUNT
from shoal.cluster.state.node import Link
from shoal.cluster.state.positions import StreamPosition
from shoal.cluster.state.saved import SavedConfig, SavedNode
from shoal.node.replication.ancestry import Segment
from tests.sim.harness.scheduler import Scheduler
from tests.sim.scale.costs import step_ms

PORT, BUS_PORT = 6379, 16379
START_MS = 1_700_000_000_000
MAX_DELAY_MS = 4
OFFSET = 1000


class SomeKeys:
    def count_keys_in_slot(self, slot: int) -> int:
        return 1

    def segments(self) -> list:
        return []

    def saved_segments(self) -> list:
        return [Segment(*self.position())]

    def position(self) -> StreamPosition:
        return StreamPosition("0" * 40, 0)

    def has_had_writes(self) -> bool:
        return False

    def has_compared(self, replica_id: str) -> bool:
        return True

    def is_behind(self, replica_id: str, offset: int) -> bool:
        return True

    def ancestry(self) -> str:
        return ""

    def may_discard(self, drain: object) -> bool:
        return True

    def sizes(self) -> tuple[int, int]:
        return 0, 0

    def is_snapshot_incidental(self) -> bool:
        return False

    def is_empty(self) -> bool:
        return False


class Host:
    """On every host, link `n` leads to the host with that number, and link `-n` comes from it."""

    def __init__(self, number: int, machine: ClusterMachine) -> None:
        self.number, self.machine, self.view = number, machine, machine.view
        self.id, self.ip = self.view.myself.id, self.view.myself.ip
        self.is_alive, self.refuses = True, False
        self.tick_ms = 0
        self.inbox: deque[Event] = deque()
        """The events that wait until the host is no longer busy."""
        self.busy_until_ms = 0.0


class Machines:
    """Each shard has a primary and one replica."""

    def __init__(self, shards: int, node_timeout_ms: int, seed: int) -> None:
        self.rng, self.scheduler = Random(seed), Scheduler()
        self.scheduler.now = START_MS
        self.sent_bytes: Counter[Host] = Counter()
        self.busy_ms: Counter[Host] = Counter()
        self._sizes: dict[tuple[int, bool, bool], int] = {}
        settings = ClusterSettings(node_timeout_ms=node_timeout_ms, tcp_port=PORT, bus_port=BUS_PORT)
        members = [node for shard in range(shards) for node in self._shard(shard, shards)]
        self.hosts = [self._start(at, members, settings) for at in range(len(members))]
        self._by_id = {host.id: host for host in self.hosts}

    def _shard(self, shard: int, shards: int) -> list[SavedNode]:
        primary, replica = self.rng.randbytes(20).hex(), self.rng.randbytes(20).hex()
        slots = (shard * SLOT_COUNT // shards, (shard + 1) * SLOT_COUNT // shards - 1)
        subnet = f"10.{shard // 256}.{shard % 256}"
        node = partial(SavedNode, tcp_port=PORT, bus_port=BUS_PORT, shard_id=primary, config_epoch=shard + 1)
        return [
            node(primary, f"{subnet}.1", flags=NodeFlag.PRIMARY, slots=(slots,)),
            node(replica, f"{subnet}.2", flags=NodeFlag.REPLICA, primary=primary),
        ]

    def _start(self, at: int, members: list[SavedNode], settings: ClusterSettings) -> Host:
        myself = replace(members[at], flags=members[at].flags | NodeFlag.MYSELF)
        saved = SavedConfig((*members[:at], myself, *members[at + 1 :]))
        created_ms = START_MS - settings.node_timeout_ms
        host = Host(at + 1, ClusterMachine(settings, self.rng, SomeKeys(), saved, created_ms))
        header = host.machine._context.header()._replace(message_flags=MessageFlag.REPLACE_EARLY)
        for number, node in enumerate(host.view.nodes.values(), 1):
            if not node.is_myself:
                node.link = host.view.links[number] = Link(number, node, created_ms, connected=True)
                node.link.has_input = True
                node.connection.was_connected = True
                node.contact.extensions_supported = node.contact.has_our_extensions = True
                node.contact.header = header
                node.contact.version = CURRENT
                age_ms = self.rng.randrange(settings.node_timeout_ms // 10)
                node.contact.pong_received_ms = node.contact.data_received_ms = START_MS - age_ms
        host.machine._context.last_link = len(members)
        leader.begin_new_shard(host.machine._context)  # as in a cluster that has not restarted
        # As after the first ping on each of those links.
        host.machine._context.missed_import.may_lack_keys = False
        progress = ReplicationProgress(OFFSET, myself.primary is not None, START_MS)
        self.scheduler.after(self.rng.randrange(1000), partial(self._receive, host, progress))
        return host

    @property
    def alive(self) -> list[Host]:
        return [host for host in self.hosts if host.is_alive]

    def run(self, duration_ms: int) -> None:
        self.scheduler.run_until(self.scheduler.now + duration_ms)

    def kill(self, victim: Host) -> None:
        victim.is_alive, victim.refuses = False, True
        for host in self.alive:
            self._deliver(victim, host, LinkClosed(victim.number))
            self._deliver(victim, host, LinkClosed(-victim.number))
            if host.view.myself.shard_primary.id == victim.id:
                self._deliver(victim, host, ReplicationProgress(OFFSET, False, self.scheduler.now))

    def _receive(self, host: Host, event: Event) -> None:
        host.inbox.append(event)
        if len(host.inbox) == 1:
            self._work(host)

    def _work(self, host: Host) -> None:
        """Handle the events that can start in this millisecond."""
        while host.inbox and host.busy_until_ms < self.scheduler.now + 1:
            self._step(host, host.inbox.popleft())
        if host.inbox:
            self.scheduler.at(int(host.busy_until_ms), partial(self._work, host))

    def _step(self, host: Host, event: Event) -> None:
        if not host.is_alive:
            return
        now = self.scheduler.now
        effects = host.machine.step(event, now)
        cost_ms = step_ms(event, effects, len(self.hosts))
        host.busy_until_ms = max(host.busy_until_ms, now) + cost_ms
        self.busy_ms[host] += cost_ms
        for effect in effects:
            match effect:
                case Send(link, message):
                    self.sent_bytes[host] += self._size(message)
                    peer, their_link = self.hosts[abs(link) - 1], -host.number if link > 0 else host.number
                    self._deliver(host, peer, MessageReceived(their_link, message, host.ip, peer.ip))
                case Connect(link, node_id):
                    peer = self._by_id[node_id]
                    assert not peer.is_alive, "a link between running nodes was closed"
                    if peer.refuses:
                        self._deliver(peer, host, LinkClosed(link, refused=True), trips=2)
        needs_scan = isinstance(event, Tick | ReplicationProgress)
        due_ms = max(host.machine.next_deadline() if needs_scan else host.machine.timer_deadline(), now + 1)
        if due_ms < (host.tick_ms or inf):
            host.tick_ms = due_ms
            self.scheduler.at(due_ms, partial(self._tick, host))

    def _tick(self, host: Host) -> None:
        if host.tick_ms == self.scheduler.now:
            host.tick_ms = 0
            self._receive(host, Tick())

    def _deliver(self, sender: Host, receiver: Host, event: Event, trips: int = 1) -> None:
        """Send at the end of the step. Each pair has a fixed delay, which keeps its packets in order."""
        delay_ms = 1 + (sender.number + receiver.number) % MAX_DELAY_MS
        sent_ms = max(self.scheduler.now, int(sender.busy_until_ms))
        self.scheduler.at(sent_ms + trips * delay_ms, partial(self._receive, receiver, event))

    def _size(self, message: Message) -> int:
        """The bytes on the wire. Encoding is slow, so each shape of a ping is encoded only once."""
        if not isinstance(message, Ping):
            return len(encode(message))
        shape = len(message.gossip), message.extensions.shard_id is None, message.pong_times is None
        if shape not in self._sizes:
            self._sizes[shape] = len(encode(message))
        return self._sizes[shape]
