"""Decides when a node behaves like a standalone server, and ends what depends on that when it stops.

With `cluster-single-shard`, it does so while its shard has all slots and none is moving (`serves_any_slot`).
Commands may then span slots, and use databases above 0 (`has_databases`).
"""

from __future__ import annotations

from functools import partial
from typing import cast

from shoal.cluster.routing import Refusal, sole_owner, spans_slots
from shoal.cluster.slot_owners.handoffs import is_claimed
from shoal.cluster.state.view import ClusterView
from shoal.node.resp.replies import CommandError
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.clients.blocked_on_keys import WaitingForKeys
from shoal.node.server.cluster.outage import Outage
from shoal.node.server.cluster.single_shard.command_check import uses_keys
from shoal.node.server.cluster.single_shard.outside_primary import refuse_durable_mode
from shoal.node.server.cluster.single_shard.sentinel_events import listens_to_events
from shoal.node.server.state.client_state import BlockReason
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session


def check_slots_may_move(context: ServerContext) -> None:
    """Raise CommandError if a migration would leave keys behind.

    How it arises: a slot has keys in every database, but a migration moves those of database 0.
    Why it matters: the others would stay on a node that no longer serves their slot.
    The rule: no slot moves while another database has a key, and those databases are closed from the first
    move until one shard has all slots again. Whole databases do not count: they move with their home slots.
    """
    if context.config.cluster_single_shard and not context.gates.is_primary:
        raise CommandError("ERR Slots cannot move while this node is a replica")
    if used := _other_databases_in_use(context):
        raise CommandError(
            f"ERR Slots cannot move while database {used[0]} has keys: only a single shard has several"
            " databases. Move the keys to database 0, or delete them."
        )


def _other_databases_in_use(context: ServerContext) -> list[int]:
    """Return the databases above 0 that have keys, unless `cluster-whole-databases` ties them to a slot."""
    return [db.index for db in context.keyspace.databases[1:] if len(db) and db.home_slot is None]


class SingleShard:
    """Derives `serves_any_slot`, `has_databases` and the times of role changes, which commands check."""

    def __init__(
        self, context: ServerContext, view: ClusterView, blocked: BlockedClients, outage: Outage
    ) -> None:
        self._context = context
        self._view = view
        self._blocked = blocked
        self._outage = outage
        outage.disconnect_applications = self._disconnect_applications
        self._was_primary = view.myself.is_primary and view.myself.slot_count > 0
        self._was_replica = view.myself.is_replica
        context.config.on_change(["cluster-durable-replicas"], partial(refuse_durable_mode, context))

    def update(self) -> None:
        """Update the gates, and disconnect the clients that this node can no longer serve.

        Call this before any command runs under a changed view.
        """
        view = self._view
        gates = self._context.gates
        awaits_claim = not all(is_claimed(view, handoff) for handoff in view.handoffs.values())
        no_slot_moves = not (view.migrating or view.importing or gates.exported_slots or awaits_claim)
        served_any_slot = gates.serves_any_slot
        had_databases = gates.has_databases
        gates.serves_any_slot = no_slot_moves and sole_owner(view) is view.myself.shard_primary
        gates.cluster_ok = view.state_ok
        if view.myself.is_replica and not self._was_replica:
            gates.became_replica_ms = self._context.keyspace.steady_ms
        self._was_replica = view.myself.is_replica
        is_replica = gates.serves_any_slot and view.myself.is_replica
        if gates.is_shard_replica != is_replica:
            gates.is_shard_replica = is_replica
            for session in self._context.sessions.values():  # their next read must be checked again
                session.reads_replica = False
        is_unsharded = no_slot_moves and (sole_owner(view) is not None or not view.assigned_bits)
        # If an operator has taken a slot by force, the keys must stay within reach.
        gates.has_databases = is_unsharded or bool(_other_databases_in_use(self._context))
        if served_any_slot and not gates.serves_any_slot:
            self._end_waits_across_slots()
            self._disconnect_tracking_links()
        if had_databases and not gates.has_databases:
            self._disconnect_from_other_databases()
        self._outage.update()  # it sets `delays_clients`: during a short outage, blocked clients stay
        if gates.serves_any_slot and self._was_primary and view.myself.is_replica:
            gates.demoted_ms = self._context.keyspace.steady_ms
            self._disconnect_applications()
        elif gates.serves_any_slot and not (view.state_ok or gates.delays_clients):
            self._disconnect_blocked_clients()
        self._was_primary = view.myself.is_primary and view.myself.slot_count > 0

    def _end_waits_across_slots(self) -> None:
        """Unblock with CROSSSLOT the clients that wait for keys in several slots."""
        for session in self._blocked.waiting_for(BlockReason.KEYS):
            wait = cast(WaitingForKeys, session.blocked).wait
            keys = wait.keys if wait.destination is None else (*wait.keys, wait.destination)
            if session.home_slot is None and spans_slots(keys):
                self._blocked.end_wait_soon(session, CommandError(Refusal.CROSS_SLOT.value))

    def _disconnect_tracking_links(self) -> None:
        """Close the proxy's links that use client tracking in database 0.

        The proxy's clients would not hear of a key that is created on the target of a moving slot.
        """
        for session in self._context.sessions.values():
            if session.is_link and session.tracker is not None and not session.db.index:
                self._blocked.forget(session)
                session.close_after_reply()

    def _disconnect_from_other_databases(self) -> None:
        """Close the clients of databases above 0, unless they use a whole database through the proxy."""
        are_whole = self._context.config.cluster_whole_databases
        for session in self._context.sessions.values():
            if session.db.index and not (session.closing or (session.is_plain and are_whole)):
                self._blocked.forget(session)
                session.close_after_reply()

    def _disconnect_blocked_clients(self) -> None:
        """Close the connections that wait for a key or for the end of an outage.

        They get no error, because workers survive a lost connection but not MOVED or CLUSTERDOWN.
        """
        for reason in (BlockReason.KEYS, BlockReason.OUTAGE):
            for session in self._blocked.waiting_for(reason):
                # On a link from a proxy, commands are refused instead, and the proxy retries them.
                if not (session.is_link or self._stays_on_replica(session)):
                    self._blocked.forget(session)
                    session.close_after_reply()

    def _disconnect_applications(self) -> None:
        """Close the connections of applications, as Sentinel does after a failover.

        redis-py then asks for the primary before its next command, and sees no error.

        Operators and the clients of the Sentinel role stay, until they use a key (see `command_check`).
        """
        self._disconnect_blocked_clients()
        for session in self._context.sessions.values():
            is_idle = session.blocked is None and not session.closing
            if is_idle and _is_application(session) and not self._stays_on_replica(session):
                session.close_after_reply()

    def _stays_on_replica(self, session: Session) -> bool:
        """Whether this node is a replica, and tells this client so with REDIRECT or READONLY."""
        gets_redirect = session.follows_redirects and session.subscriptions is None
        return self._view.myself.is_replica and (gets_redirect or session.is_on_primary_endpoint)


def _is_application(session: Session) -> bool:
    """Whether a direct client uses keys or channels, unlike an operator, replica or Sentinel client."""
    if session.is_plain:
        return False
    if session.subscriptions is not None:
        return not listens_to_events(session)
    entry = session.last_entry
    return entry is not None and not session.is_replica_link and uses_keys(entry)
