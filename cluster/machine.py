"""One node's part in the cluster, as a function: an event and the time in, an ordered list of effects out.

The machine touches nothing. Whoever runs it (a server, a simulator, a test) feeds it what happened and
carries out what it answers, strictly in order (see effects.py). The same events, times and random
numbers always give the same effects.

How a shell drives it:

- Load the data first, then build the machine, then step `Tick` once: the first step, whatever its event,
  resumes following a primary and saves a fresh identity; the first `Tick` opens links.
- Step `Tick` again whenever `next_deadline()` is reached. It moves with every step, so ask anew after each.
- Step `ReplicationProgress` when it has changed, before a Tick or a message; and `WritesPaused` right after
  carrying out `PauseWrites`: a paused primary announces its final offset only after that.
- `now_ms` never jumps: every timeout goes by it. `calendar_ms` is the time of day in unix milliseconds,
  which is only told to others.
"""

from __future__ import annotations

from itertools import chain
from math import inf
from random import Random

from shoal.cluster import (
    admin,
    cluster_state,
    election,
    failure_detection,
    gossip,
    links,
    manual_failover,
    open_slots,
    ownership,
    packets,
    replica_migration,
)
from shoal.cluster.context import Context
from shoal.cluster.effects import Effect, TopologyChanged
from shoal.cluster.events import (
    DataLoaded,
    Event,
    LinkClosed,
    LinkConnected,
    MessageReceived,
    OpenSlotsCopied,
    PublishToCluster,
    ReplicationProgress,
    SettingsChanged,
    SlotChangedByPrimary,
    Tick,
    WritesPaused,
)
from shoal.cluster.messages import Header, Publish
from shoal.cluster.settings import ClusterSettings, Dataset
from shoal.cluster.view import ClusterView, Node, SavedConfig, restore_view

CRON_MS = 100


class ClusterMachine:
    """The door to the cluster rules. `view` is for reading only.

    `saved` is what nodes.conf said, None for a node that never ran: it takes a random id and is a
    primary without slots. Raises ValueError if `saved` contradicts itself.
    """

    def __init__(
        self,
        settings: ClusterSettings,
        rng: Random,
        dataset: Dataset,
        saved: SavedConfig | None,
        now_ms: int,
    ) -> None:
        view = restore_view(saved, now_ms) if saved is not None else _fresh_view(rng, now_ms)
        if not view.myself.shard_id:
            view.myself.shard_id = f"{rng.getrandbits(160):040x}"
        self._core = Context(view, settings, rng, dataset)
        self._fresh = saved is None
        self._started = False
        self._last_cron_ms = 0
        self._last_random_ping_ms = 0
        _apply_settings(self._core)

    # Reading

    @property
    def view(self) -> ClusterView:
        """All this node knows. `slot_owner`, `migrating`, `importing`, `nodes`, `myself` and `state_ok` are
        plain attributes of it, for routing. The object stays the same for the machine's life.
        """
        return self._core.view

    @property
    def settings(self) -> ClusterSettings:
        return self._core.settings

    def saved(self) -> SavedConfig:
        """What `PersistConfig` asks to be written."""
        return self._core.view.saved()

    def header(self) -> Header | None:
        """What this node says of itself in every packet; None while it keeps silent on purpose."""
        return None if self._core.view.awaiting_failover else self._core.header()

    def count_failure_reports(self, node: Node, now_ms: int) -> int:
        """How many failure reports about `node` have not expired."""
        return failure_detection.count_reports(node, now_ms, self.settings.node_timeout_ms)

    def next_deadline(self) -> int:
        """The millisecond by which the next `Tick` is wanted, at most a cron period away."""
        context = self._core
        due: float = self._last_cron_ms + CRON_MS
        for node in context.view.nodes.values():
            suspect_ms = failure_detection.suspect_at_ms(context, node)
            if suspect_ms is not None:
                due = min(due, suspect_ms)
        due = min(due, election.deadline_ms(context))
        due = min(due, context.manual.until_ms or inf)
        if context.has_news:
            due = min(due, gossip.news_due_ms(context))
        return int(due)

    # Stepping

    def step(self, event: Event, now_ms: int, calendar_ms: int | None = None) -> list[Effect]:
        """Take in one event and say what to do about it, in order. `calendar_ms` is `now_ms` unless given."""
        context = self._core
        context.view.calendar_ahead_ms = 0 if calendar_ms is None else calendar_ms - now_ms
        context.begin(now_ms)
        if not self._started:
            self._start()
        match event:
            case Tick():
                self._on_tick()
            case MessageReceived():
                packets.receive(context, event)
            case LinkConnected(link):
                gossip.greet(context, link)
            case LinkClosed(link):
                links.on_closed(context, link)
            case DataLoaded(slots):
                ownership.answer_for_data(context, slots)
            case ReplicationProgress():
                _note_progress(context, event)
            case WritesPaused(offset):
                context.offset = offset
                manual_failover.paused(context)
            case SlotChangedByPrimary(request):
                open_slots.receive_from_primary(context, request)
            case OpenSlotsCopied():
                open_slots.receive_copy(context, event)
            case PublishToCluster():
                _publish(context, event)
            case SettingsChanged():
                if context.settings.announce_ip != context.announced_ip:
                    links.warn_of_announced_ip(context)
                _apply_settings(context)
                context.changed(news=True)
                context.persist()
            case _:
                reply = admin.answer(context, event)
                self._settle()
                context.emit(reply)
                return context.finish()
        self._settle()
        return context.finish()

    def _settle(self) -> None:
        """What any event may have made due."""
        context = self._core
        if context.myself.is_replica:
            ownership.follow_grandparent(context)
            election.check(context)
        cluster_state.reconsider_silence(context)
        cluster_state.update_state(context)
        gossip.spread_news(context)
        open_slots.replicate(context)
        if context.topology_changed:
            context.emit(TopologyChanged())

    def _on_tick(self) -> None:
        context = self._core
        failure_detection.detect(context)
        manual_failover.expire(context)
        if context.now_ms - self._last_cron_ms < CRON_MS:
            return
        self._last_cron_ms = context.now_ms
        links.expire_handshakes(context)
        links.recycle_stalled(context)
        links.connect_missing(context)
        if context.now_ms - self._last_random_ping_ms >= gossip.RANDOM_PING_EVERY_MS:
            self._last_random_ping_ms = context.now_ms
            gossip.ping_random_node(context)
        gossip.ping_quiet_nodes(context)
        gossip.repeat_meet(context)
        manual_failover.announce(context)
        replica_migration.watch_orphans(context)
        replica_migration.migrate(context)

    def _start(self) -> None:
        context = self._core
        self._started = True
        if self._fresh:
            context.persist(fsync=True)
        links.warn_of_announced_ip(context)
        cluster_state.prepare_start(context)
        if context.myself.primary is not None:
            # A replica that changed its shard and stopped before its first copy has the old shard's keys.
            slots = chain(context.myself.primary.slots(), context.view.importing)
            context.has_copy = any(map(context.dataset.count_keys_in_slot, slots))
            links.follow(context, context.myself.primary)


def _note_progress(context: Context, event: ReplicationProgress) -> None:
    """Take in how far the data are.

    How it arises: a node that has just joined a shard still has the data, and the offset, of its old one.
    What goes wrong without a rule: it announces that offset, which may be greater than those of the shard's
    true replicas. When the primary dies it stands first, wins, and they delete their copies of the data.
    The rule: until it has been in touch with its new primary, its offset is 0 and it does not stand.
    """
    primary = context.myself.primary
    if primary is not None and event.primary not in (None, primary.id):
        return
    context.has_copy = context.has_copy or primary is None or event.primary_last_seen_ms is not None
    context.offset = event.offset if context.has_copy else 0
    context.primary_link_up = event.primary_link_up
    context.primary_last_seen_ms = event.primary_last_seen_ms
    context.myself.replication_offset = context.offset
    election.siblings_changed(context)
    manual_failover.progressed(context)


def _publish(context: Context, event: PublishToCluster) -> None:
    """Carry a publish to every member, or to those of our shard.

    To whoever can read it it goes behind a light header, 16 bytes instead of 2,256. That one does not say who
    speaks: the receiver must know already whose link it is, and closes the link if it does not. So a node
    gets it only once it has shown that it knows us; the PING that opened our link told the rest.
    """
    full = Publish(context.header(), event.channel, event.payload, event.sharded)
    light = Publish(None, event.channel, event.payload, event.sharded)
    primary = context.myself.shard_primary
    members = (primary, *primary.replicas) if event.sharded else context.view.nodes.values()
    for node in members:
        if not node.is_myself and not node.handshake:
            context.send(node.link, light if node.light_header_publish and node.heard_inbound else full)


def _apply_settings(context: Context) -> None:
    me, settings = context.myself, context.settings
    me.tcp_port, me.tls_port, me.bus_port = settings.tcp_port, settings.tls_port, settings.bus_port
    me.hostname, me.human_name = settings.announce_hostname, settings.announce_human_name
    me.nofailover = settings.replica_no_failover
    me.light_header_publish = True
    links.apply_announced_ip(context)


def _fresh_view(rng: Random, now_ms: int) -> ClusterView:
    me = Node(f"{rng.getrandbits(160):040x}", created_ms=now_ms, is_myself=True, is_primary=True)
    return ClusterView(me)
