"""Delays the reply to SETSLOT NODE on a slot's owner until the slot has moved.

If the owner let go at once and the target died before announcing its claim, the slot would have no owner.
So the owner first pings the target. This pending *release* ends with the answer, or fails after the node
timeout (`cluster/slot_owners/releases.py`).
"""

from __future__ import annotations

from shoal.cluster.state.node import Node
from shoal.cluster.state.view import ClusterView
from shoal.node.resp.replies import OK, CommandError, Reply
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.state.client_state import Blocked, BlockReason
from shoal.node.server.state.session import Session
from shoal.support.lazy_dataclasses import dataclass


@dataclass(slots=True)
class _WaitsForRelease(Blocked):
    slot: int = 0
    target: Node | None = None


class SlotReleases:
    """The clients that wait for such a reply."""

    def __init__(self, view: ClusterView, blocked: BlockedClients) -> None:
        self._view = view
        self._blocked = blocked

    def block(self, session: Session, slot: int) -> None:
        """Hold the reply to SETSLOT NODE until the slot's release ends or times out."""
        release = self._view.releases[slot]
        wait = _WaitsForRelease(BlockReason.SETSLOT, release.until_ms, slot=slot, target=release.target)
        wait.on_timeout = lambda: self._reply(slot, release.target)
        self._blocked.block(session, wait)

    def end_waits(self) -> None:
        """Reply to the clients whose releases have ended. Call this after a change of the topology."""
        for session in self._blocked.waiting_for(BlockReason.SETSLOT):
            wait = session.blocked
            if isinstance(wait, _WaitsForRelease) and wait.slot not in self._view.releases:
                self._blocked.end_wait_soon(session, self._reply(wait.slot, wait.target))

    def _reply(self, slot: int, target: Node | None) -> Reply:
        """Return OK if the slot now belongs to `target`, or else the error for a release that has failed."""
        if self._view.slot_owner[slot] is target:
            return OK
        return CommandError(f"ERR Slot {slot} was not reassigned: the new owner has not confirmed it")
