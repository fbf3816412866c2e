"""Drives the cluster state machine with events from the bus and ticks from the clock.

The machine (`cluster/machine.py`) does no I/O. Each step with an event queues effects in `server.effects`,
such as a packet to send. `finish_turn` has the node perform them and then send its replies, as at the end of
each turn.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping

from shoal.cluster.bus.messages import Ping, is_light_publish
from shoal.cluster.bus.wire import encode
from shoal.cluster.effects import Connect, DeliverPublish, LogLine, PersistConfig, Send, TopologyChanged
from shoal.cluster.events import Event, MessageReceived, Stopping, Tick
from shoal.cluster.machine import ClusterMachine
from shoal.node.runtime.disk.nodes_file_saves import NodesFileSaves
from shoal.node.runtime.network.bus_link import BusLink
from shoal.node.runtime.network.cluster_bus import Bus
from shoal.node.runtime.network.heartbeat import Heartbeat, encode_heartbeat
from shoal.node.runtime.periodic import CHECKPOINT, Periodic
from shoal.node.runtime.system import SYSTEM, System
from shoal.node.server.server import Server

LATE_SECONDS = 0.1
"""A tick that is this late was delayed by a long command."""
BATCHED_EFFECTS = frozenset({Connect, DeliverPublish, LogLine, PersistConfig, Send, TopologyChanged})
"""The effects that may wait for the end of a batch. Others, like a change of role, affect the next step."""
ROUTINE_EFFECTS = frozenset({Send})


class ClusterDriver:
    """Runs cluster events in turns of their own. Idle until cluster mode starts."""

    def __init__(self, server: Server, finish_turn: Callable[[], None], system: System = SYSTEM) -> None:
        self.server = server
        self._system = system
        self._finish_turn = finish_turn
        self.is_quiescent = False
        """Whether the node has nothing to do, so that it may tick less often. See `idle_mode.py`."""
        self.on_tick: Callable[[], None] = lambda: None
        """Called after each tick, so that the node's other periodic work can share the wake-up."""
        self._next_tick_ms = 0
        self._is_sleeping = False
        """Whether `_run_ticks` waits for `_next_tick_ms`. If not, it is about to read the deadline again."""
        self._ticks: Periodic | None = None
        self._saves: NodesFileSaves | None = None
        self._heartbeat: Heartbeat | None = None
        self._links: Mapping[int, BusLink] = {}
        self._unreachable_ids: set[str] = set()
        """The nodes behind a simulated partition. Their packets are dropped."""
        self._lossy_links: set[int] = set()
        """The links on which that has happened."""

    # --- events from the bus -----------------------------------------------------------------------

    def cluster_event(self, event: Event) -> None:
        """Step the state machine and perform its effects."""
        self.cluster_events((event,))

    def cluster_events(self, events: Iterable[Event]) -> bool:
        """Step the state machine with each event, and perform all effects in their order.

        No command runs in between, so the events share one save of nodes.conf and one update of the flags
        that commands check. Returns whether the batch was routine: it had only pings or Pub/Sub messages,
        which caused nothing but packets. No background job has become due then.
        """
        server = self.server
        assert server.cluster is not None
        has_stepped = False
        is_routine = server.durable is None and not (self._saves is None or self._saves.is_due)
        for event in events:
            if self._unreachable_ids and isinstance(event, MessageReceived) and self._is_lost(event):
                continue
            self._system.update_clocks(server.keyspace)
            queued = len(server.effects)
            if isinstance(event, MessageReceived) and is_light_publish(event.message):
                server.cluster.relay(event)  # cheaper than a step: it says nothing about the cluster
            else:
                server.cluster.step(event)
                has_stepped = True
                is_routine &= type(event) is MessageReceived and type(event.message) is Ping
            kinds = set(map(type, server.effects[queued:]))
            is_routine &= kinds <= ROUTINE_EFFECTS
            if not kinds <= BATCHED_EFFECTS:
                # An earlier step's TopologyChanged would show this step's view to a server in its old role.
                server.effects.sort(key=lambda effect: isinstance(effect, TopologyChanged))
                self._finish_turn()
        if has_stepped or server.effects:
            self._finish_turn()
        return is_routine

    def _is_lost(self, event: MessageReceived) -> bool:
        is_lost = self._sender_of(event) in self._unreachable_ids
        if is_lost:
            self._lossy_links.add(event.link)
        return is_lost

    def simulate_partition(self, node_ids: Iterable[str]) -> None:
        """Drop the packets of exactly these nodes from now on, and close the links that have lost any.

        TCP delivers every packet or breaks. On a link that did neither, a lost ping would never be repeated.
        """
        for link_id in self._lossy_links & self._links.keys():
            self._links[link_id].close()
        self._unreachable_ids = set(node_ids)
        self._lossy_links = set()

    def _sender_of(self, event: MessageReceived) -> str | None:
        """Return the ID of a packet's sender, if known. A light Pub/Sub message has no header to name it."""
        assert self.server.cluster is not None
        if event.message.header is not None:
            return event.message.header.sender
        link = self.server.cluster.view.links.get(event.link)
        return link.sender_id if link is not None else None

    def is_member(self, node_id: str) -> bool:
        return self.server.cluster is not None and node_id in self.server.cluster.view.nodes

    def count_members(self) -> int:
        return 0 if self.server.cluster is None else len(self.server.cluster.view.nodes)

    def count_link_over_limit(self) -> None:
        if self.server.cluster is not None:
            self.server.cluster.link_buffer_limit_exceeded += 1

    # --- ticks -------------------------------------------------------------------------------------

    def make_ticks(self, bus: Bus, saves: NodesFileSaves) -> Periodic:
        """Return the periodic work of the state machine, for the reactor to run."""
        self._saves = saves
        self._ticks = Periodic(self._run_ticks(bus, saves))
        return self._ticks

    def _run_ticks(self, bus: Bus, saves: NodesFileSaves) -> Iterator[float]:
        """Tick the state machine at each of its deadlines.

        After a long command or on an overloaded machine, packets are waiting in the sockets. They are read
        before the tick. Otherwise a node that was busy would suspect all its peers of having failed.
        """
        cluster = self.server.cluster
        assert cluster is not None
        self._links = bus.links
        # A thread that keeps this node looking alive to its peers while a long command blocks the ticks.
        self._heartbeat = Heartbeat(
            cluster.settings,
            bus.send_heartbeat,
            lambda: self.server.host.is_asleep,
            self._system.blocking_io,
            saves.log.warning,
        )
        if self._system.needs_heartbeat:
            self._heartbeat.start()
        while True:
            self._next_tick_ms = cluster.machine.next_deadline(is_quiescent=self.is_quiescent)
            seconds = (self._next_tick_ms - self._system.steady_ms()) / 1000
            if seconds <= 0:
                if seconds < -LATE_SECONDS:
                    yield from (CHECKPOINT, CHECKPOINT)  # see `let_links_read`
                yield from bus.read_ready()
                saves.tick()  # fails a save of nodes.conf whose background fsync hangs
                self.cluster_event(Tick(self.is_quiescent))
                # Give that thread a fresh header. It must not announce what nodes.conf does not have yet.
                self._heartbeat.mark_served(saves.limit_to_saved(cluster.machine.header()))
                self.on_tick()
                yield CHECKPOINT
            else:
                self._is_sleeping = True
                yield seconds
                self._is_sleeping = False

    def reschedule(self, machine: ClusterMachine) -> None:
        """Bring the next tick forward if an event has made the deadline earlier."""
        if self._is_sleeping and machine.timer_deadline() < self._next_tick_ms:
            self._read_deadline_again()

    def end_idle_mode(self) -> None:
        self.is_quiescent = False
        self._read_deadline_again()

    def _read_deadline_again(self) -> None:
        if self._ticks is not None and self._is_sleeping:
            self._ticks.wake()

    def stop(self, bus: Bus, saves: NodesFileSaves) -> None:
        """Save nodes.conf for the last time, and then send a primary's closed shard record to all nodes.

        A last heartbeat follows, whose header withdraws the consent to a fast failover.
        """
        cluster = self.server.cluster
        assert cluster is not None
        cluster.step(Stopping(is_in_script=self.server.gates.is_script_suspended))
        saves.save_now()
        if self._heartbeat is None:
            return
        self._heartbeat.stop()
        header = saves.limit_to_saved(cluster.machine.header())  # only what is on disk, or None
        if header is None or not self.server.is_primary:
            return
        record = cluster.machine.last_record()
        if record is not None and record.header == header:
            bus.send_last(encode(record))
        bus.send_last(encode_heartbeat(header))
