"""The state of one scatter-gather query, until every slot has been answered.

How it arises: the shards answer at different moments, and slots and keys move in between.
Why it matters: if each shard answered for whatever it has, a key would count twice or not at all.
The rule: each slot is in one request at a time. A shard says which of the slots it has covered, and the rest
is asked again. The source of an open slot also lists its keys. The target is asked only after that, and
leaves them out.
Why it is right: the keys of an open slot move only from the source to the target. So a key that the source
did not list was already on the target, and is still there when the target answers.

A set of slots is an integer with one bit for each. A query that `allows_partial` merges whatever has arrived,
so it does not wait for a failed shard.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from shoal.cluster.slot_sets import ALL_SLOTS, bitmap_to_bits, bits_of, slots_of, without
from shoal.cluster.state.node import Node
from shoal.cluster.state.view import ClusterView
from shoal.node.commands.shard_query import Answers, ShardQuery
from shoal.node.resp.replies import CommandError
from shoal.node.server.cluster.shard_queries.scope import Scope

FIRST_RETRY_MS = 2
MAX_RETRY_MS = 100
REFUSAL_MS = 1000
"""A shard that has not refused a request for this long is taken to be working on it."""
TRANSIENT_ERRORS = ("BUSY ", "CLUSTERDOWN ", "LOADING ", "MASTERDOWN ", "READONLY ", "TRYAGAIN ")
NOT_SERVED = "CLUSTERDOWN Hash slot not served"


class ShardRequest(NamedTuple):
    gather: ScatterGather
    node: Node
    scope: Scope


class ScatterGather:
    """Decides which shards to ask, and collects their answers. The caller does the sending."""

    def __init__(
        self,
        query: ShardQuery,
        readable: Sequence[bytes],
        writable: Sequence[bytes],
        now_ms: int,
        timeout_ms: int,
    ) -> None:
        self.query = query
        self.deadline_ms = now_ms + timeout_ms
        self._last_polled_ms = now_ms
        self._longest_stall_ms = 0
        self._patterns = readable, writable
        """The client's ACL key patterns, which each shard applies."""
        self.answers = Answers()
        self.error: CommandError | None = None
        """Why an answer is missing for good."""
        self.is_abandoned = False
        """Whether nobody waits for the answers any more."""
        self.retry_at_ms = 0
        self._retry_ms = FIRST_RETRY_MS
        self._unasked = ALL_SLOTS
        self._asked: list[Node] = []
        """The nodes that owe an answer."""
        self._asked_ms = 0
        self._targets: dict[int, str] = {}
        """The unasked slots whose source has just answered, each with the id of its target."""
        self._answered_keys: dict[int, list[bytes]] = {}
        """For each open slot, the keys that its source has answered for."""
        self._problem = ""
        """Why the last request has to be repeated."""

    @property
    def is_done(self) -> bool:
        """Whether no slot is unasked or unanswered, or an error has ended a query that needs all answers."""
        has_failed = self.error is not None and not self.query.allows_partial
        return has_failed or not (self._unasked or self._asked)

    @property
    def must_retry(self) -> bool:
        """Whether some slots are in no request, and have yet to be asked."""
        return bool(self._unasked)

    def is_running_on_shards(self, now_ms: int) -> bool:
        """Whether it waits only for healthy shards, which would have refused it by now."""
        is_accepted = now_ms - self._asked_ms >= REFUSAL_MS
        return is_accepted and not self.must_retry and not any(node.pfail for node in self._asked)

    def extend_deadline_after_stall(self, now_ms: int) -> None:
        """Move the deadline by this node's longest stall. A call is due every MAX_RETRY_MS.

        The shards are not late while this node can neither send nor read. For example, the first search
        command imports its module, which takes seconds on a busy machine. Other stalls count, or a node
        that is always busy would wait many times the timeout.
        """
        longest_ms = max(now_ms - self._last_polled_ms - MAX_RETRY_MS, self._longest_stall_ms)
        self.deadline_ms += longest_ms - self._longest_stall_ms
        self._last_polled_ms = now_ms
        self._longest_stall_ms = longest_ms

    # --- asking ------------------------------------------------------------------------------------

    def next_requests(self, view: ClusterView, now_ms: int) -> list[ShardRequest]:
        """Return the requests that are due. Each must end in `received` or `failed`."""
        if self.is_done or not self._unasked:
            return []
        requests = self._ask_targets(view)
        if now_ms >= self.retry_at_ms:
            requests += self._ask_owners(view, now_ms) if self.query.by_slot else self._ask_primaries(view)
        self._asked += [request.node for request in requests]
        if requests:
            self._asked_ms = now_ms
        return requests

    def _ask_targets(self, view: ClusterView) -> list[ShardRequest]:
        """Build requests to the targets of the migrating slots whose sources have answered."""
        slots_by_target: dict[Node, list[int]] = {}
        for slot, node_id in self._targets.items():
            if (node := view.nodes.get(node_id)) is not None and is_working_primary(node):
                slots_by_target.setdefault(node, []).append(slot)
        self._targets.clear()  # the others return to their owners, which know the target's successor
        return [
            self._build_request(node, bits_of(slots), is_asking=True)
            for node, slots in slots_by_target.items()
        ]

    def _ask_owners(self, view: ClusterView, now_ms: int) -> list[ShardRequest]:
        """Build a request to each owner of unasked slots. Retry or fail the slots without a working owner."""
        requests = []
        if unassigned := without(self._unasked, view.assigned_bits):
            self._unasked ^= unassigned
            self._fail(CommandError(NOT_SERVED))
        for node in view.nodes.values():
            if node.slot_count and (slots := node.slot_bits & self._unasked):
                if is_working_primary(node):
                    requests.append(self._build_request(node, slots))
                elif self.query.allows_partial or all(replica.fail for replica in node.replicas):
                    self._unasked ^= slots
                    self._fail(CommandError(f"CLUSTERDOWN The shard of {address_of(node)} is down"))
                else:
                    self._retry(slots, f"{address_of(node)} has failed", now_ms)
        return requests

    def _ask_primaries(self, view: ClusterView) -> list[ShardRequest]:
        """Build a request to each working primary, for a query that does not depend on slots."""
        self._unasked = 0
        for node in view.nodes.values():
            if node.slot_count and not is_working_primary(node):
                self._fail(CommandError(f"CLUSTERDOWN The shard of {address_of(node)} is down"))
        return [self._build_request(node, 0) for node in view.nodes.values() if is_working_primary(node)]

    def _build_request(self, node: Node, slots: int, *, is_asking: bool = False) -> ShardRequest:
        """Build the request for some slots, and mark them as asked.

        With `is_asking`, the node also answers for slots that it is importing, as after ASKING.
        """
        self._unasked = without(self._unasked, slots)
        answered = [key for slot, keys in self._answered_keys.items() if slots >> slot & 1 for key in keys]
        scope = Scope(slots, is_asking, *self._patterns, answered)
        return ShardRequest(self, node, scope)

    # --- outcomes ----------------------------------------------------------------------------------

    def received(self, request: ShardRequest, reply: Any, now_ms: int) -> None:
        """Record a shard's reply (see `Scope.answer`), and retry the slots that it has not covered."""
        self._asked.remove(request.node)
        if not self.query.by_slot:
            self.answers.append(reply)
            return
        try:
            bitmap, open_slots, answer = reply
            covered = bitmap_to_bits(bitmap) & request.scope.slots
            for slot, target, keys in open_slots:
                self._unasked |= covered & 1 << slot
                self._targets[slot] = target.decode("latin-1")
                self._answered_keys.setdefault(slot, []).extend(keys)
        except (TypeError, ValueError, AttributeError):
            self._fail(CommandError(f"ERR {address_of(request.node)} has sent an invalid answer"))
            return
        if covered:
            self.answers.append(answer)
        if left := request.scope.slots ^ covered:
            self._retry(left, f"{address_of(request.node)} cannot serve slot {next(slots_of(left))}", now_ms)

    def failed(self, request: ShardRequest, error: str, now_ms: int) -> None:
        """Handle a shard's error or a connection failure: retry its slots, or fail the query.

        Transient errors are retried only if the query needs every slot.
        """
        self._asked.remove(request.node)
        needs_every_slot = self.query.by_slot and not self.query.allows_partial
        if error.startswith(TRANSIENT_ERRORS) and needs_every_slot:
            self._retry(request.scope.slots, error.removeprefix("TRYAGAIN "), now_ms)
        else:
            self._fail(CommandError(error))

    def time_out(self) -> None:
        """Fail the query with TRYAGAIN, naming the last problem or else some of the silent nodes."""
        problem = self._problem or f"no reply from {', '.join(map(address_of, self._asked[:3]))}"
        self._fail(CommandError(f"TRYAGAIN Not all shards have answered in time: {problem}"))

    def _retry(self, slots: int, problem: str, now_ms: int) -> None:
        """Schedule the slots to be asked again, with exponential backoff."""
        self._unasked |= slots
        self._problem = problem
        self.retry_at_ms = now_ms + self._retry_ms
        self._retry_ms = min(2 * self._retry_ms, MAX_RETRY_MS)

    def _fail(self, error: CommandError) -> None:
        """Mark the answers as incomplete. Only the first error is kept."""
        self.error = self.error or error
        self.answers.is_complete = False


def is_working_primary(node: Node) -> bool:
    return node.is_primary and not (node.fail or node.noaddr)


def address_of(node: Node) -> str:
    return f"{node.ip}:{node.tcp_port or node.tls_port}"
