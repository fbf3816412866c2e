"""The periodic rules of the cluster state machine, and when each is due.

Timeouts are checked in every tick, cheap rules at most every `CRON_MS`, and the others in a sweep.

A quiescent node ticks less often, and sweeps each time.
"""

from __future__ import annotations

from math import inf

from shoal.cluster import quiescence
from shoal.cluster.durable import shard_nodes, term_fencing
from shoal.cluster.events import Tick
from shoal.cluster.failover import election, manual_failover, replica_migration, resignation
from shoal.cluster.health import cluster_state, data_age, leader, reports
from shoal.cluster.layout import controller, desired_states, join, readiness
from shoal.cluster.machine_context import MachineContext
from shoal.cluster.membership import failure_detection, forgetting, links, pings, pong_times, unsupported
from shoal.cluster.replacement import newcomer, vacancies
from shoal.cluster.slot_owners import drain_gossip, handoffs
from shoal.cluster.voters import compaction, fencing, reconfiguration

CRON_MS = 100
SWEEP_MS_PER_NODE = 10
"""A sweep runs the periodic rules that examine every node. Its interval grows with its cost."""


class Ticker:
    """Schedules and runs the periodic rules of one node."""

    def __init__(self, context: MachineContext) -> None:
        self._context = context
        self.last_cron_ms = 0
        """When the cheap rules last ran, or 0."""
        self._last_sweep_ms = 0
        self._last_random_ping_ms = 0

    def next_deadline(self, *, is_quiescent: bool) -> int:
        """When the next `Tick` is due: within `CRON_MS` or `quiescence.max_tick_interval_ms`."""
        context = self._context
        sweep_ms = self._last_sweep_ms + self._sweep_interval_ms(is_quiescent)
        due = max(self.last_cron_ms + CRON_MS, min(sweep_ms, self._random_ping_due_ms()))
        for node in context.view.nodes.values():
            if node.contact.ping_sent_ms and (suspect_ms := failure_detection.suspect_at_ms(context, node)):
                due = min(due, suspect_ms)
        return int(min(due, self.timer_deadline()))

    def timer_deadline(self) -> float:
        """When a protocol that this node is in, such as an election, needs a `Tick`.

        Between ticks, a driver needs to watch only this. A new ping cannot time out before the next tick.
        """
        context = self._context
        due = min(election.deadline_ms(context), context.manual.until_ms or inf)
        if context.announcement.is_pending:
            due = min(due, pings.announcement_due_ms(context))
        if quiescence.has_own_work(context):
            due = min(due, self.last_cron_ms + CRON_MS)
        return due

    def _random_ping_due_ms(self) -> int:
        """Return when to ping a random node. In a large cluster, that spreads every member's last PONG."""
        if pong_times.are_used(self._context.view):
            # The times must spread within half of even a short node timeout.
            return self._last_random_ping_ms + quiescence.max_tick_interval_ms(self._context)
        return self._last_random_ping_ms + pings.RANDOM_PING_EVERY_MS

    def _sweep_interval_ms(self, is_quiescent: bool) -> int:
        longest_ms = quiescence.max_tick_interval_ms(self._context)
        if is_quiescent:
            return longest_ms
        return min(longest_ms, SWEEP_MS_PER_NODE * len(self._context.view.nodes))

    def tick(self, tick: Tick) -> None:
        """Run the rules that are due."""
        context = self._context
        failure_detection.detect(context)
        manual_failover.expire(context)
        if context.now_ms - self.last_cron_ms < CRON_MS:
            return
        self.last_cron_ms = context.now_ms
        if context.now_ms >= self._random_ping_due_ms():
            self._last_random_ping_ms = context.now_ms
            pings.ping_random_node(context)
        interval_ms = self._sweep_interval_ms(tick.is_quiescent)
        if tick.is_quiescent or context.now_ms - self._last_sweep_ms >= interval_ms:
            self._sweep(interval_ms)
        links.connect_missing(context)
        handoffs.ping_uninformed(context)
        manual_failover.announce(context)
        reports.announce(context)
        resignation.advance(context)

    def _sweep(self, interval_ms: int) -> None:
        """Run the periodic rules that examine every node. The next sweep follows after `interval_ms`."""
        context = self._context
        unsupported.expire(context)
        leader.review(context)
        data_age.count(context, context.now_ms - (self._last_sweep_ms or context.now_ms))
        self._last_sweep_ms = context.now_ms
        context.record_changes()
        if context.durable_state is not None:
            shard_nodes.update(context, context.durable_state)
        term_fencing.drop_stale_members(context)
        reconfiguration.advance(context)
        if context.settings.replaces_lost_nodes:
            vacancies.advance(context)
            newcomer.advance(context)
        if context.settings.seeds or context.discovery.connections or context.discovery.obstacle:
            join.advance(context)
        cluster_state.note_return(context)
        desired_states.advance(context)
        fencing.follow_voters(context)
        compaction.advance(context)
        fencing.spread(context)
        drain_gossip.spread(context)
        forgetting.apply_deferred(context)
        controller.reconcile(context)
        readiness.advance(context)
        failure_detection.expire_reports(context)
        links.expire_handshakes(context)
        links.recycle_stalled(context)
        pings.ping_quiet_nodes(context, lookahead_ms=max(interval_ms - CRON_MS, 0))
        pings.repeat_meet(context)
        replica_migration.watch_orphans(context)
        replica_migration.migrate(context)
