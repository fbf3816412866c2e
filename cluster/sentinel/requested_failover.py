"""SENTINEL FAILOVER: the best replica takes over without losing a write, or the client gets an error.

How it arises: any node may get the command, and its view may be a node timeout old. Some clients send the
command to every node, at once or one after the other.
Why it matters: a replica without a link never catches up, while writes are paused for it. One that replaces a
silent primary may lack writes. And each extra failover disconnects all clients again.
The rule:
- The node that was asked gets a fresh report from all nodes, and counts only those that answer.
- If the primary answers, the node chooses a working replica with a link, by priority, offset and id. The
  primary accepts one choice at a time, and starts a manual failover.
- If the primary does not answer, only durable mode can show that a replica has every write. Without that
  mode, the request is refused.
- The client gets OK when this node sees the new primary. For a moment after that, the other nodes take their
  first request for a copy of the same one.
Why it ends: the reports and the manual failover each have a deadline.
"""

from __future__ import annotations

from shoal.cluster.effects import AnswerAdmin, AnswerFailover
from shoal.cluster.failover import manual_failover, successors
from shoal.cluster.health import reports
from shoal.cluster.sentinel.context import FailoverIntent, FailoverRequest, SentinelContext
from shoal.cluster.state.context import Context
from shoal.cluster.state.health import MessageKind
from shoal.cluster.state.node import Node

ANSWER_MS = 1000
"""How long a node may take to send its report, or to act on a choice."""
SAME_REQUEST_MS = 1000

IN_PROGRESS = "INPROG Failover already in progress"
NO_REPLICA = "NOGOODSLAVE No suitable replica to promote"
NO_PRIMARY = (
    "NOGOODSLAVE The primary does not answer, so every replica may lack writes. Wait for the election, or"
    " accept the loss with CLUSTER FAILOVER FORCE"
)
TIMED_OUT = "ERR The failover has timed out. See the log of the replicas"


def begin(context: SentinelContext, primary: Node) -> AnswerAdmin:
    """Start a SENTINEL FAILOVER by asking all nodes for their reports.

    Refuse at once what cannot work. After any other answer, `AnswerFailover` follows.
    """
    state = context.sentinel
    if state.request is not None or (context.manual.active and state.intent is None):
        return AnswerAdmin(IN_PROGRESS, is_error=True)
    if state.intent is not None and state.intent.is_fulfilled and not state.intent.was_asked_here:
        state.intent.was_asked_here = True
        context.emit(AnswerFailover())
        return AnswerAdmin()
    if isinstance(refusal := _choose(context, primary, successors.reachable_nodes(context)), str):
        return AnswerAdmin(refusal, is_error=True)
    state.request = FailoverRequest(primary, context.now_ms + ANSWER_MS)
    _record_intent(context, primary.id).was_asked_here = True
    context.broadcast(reports.message_about(context, MessageKind.QUESTION, primary))
    return AnswerAdmin()


def _record_intent(context: SentinelContext, primary: str) -> FailoverIntent:
    """Remember that a client wants this primary replaced, or extend the deadline for that."""
    state = context.sentinel
    if state.intent is None or state.intent.primary != primary or _is_back(context, state.intent):
        state.intent = FailoverIntent(primary, 0)
    if not state.intent.is_fulfilled:
        state.intent.until_ms = context.now_ms + 2 * ANSWER_MS + context.settings.manual_failover_timeout_ms
    return state.intent


def _current_primary(context: Context) -> Node | None:
    """Return the primary of the single shard, which owns all slots."""
    return context.view.slot_owner[0]


def _is_back(context: Context, intent: FailoverIntent) -> bool:
    """Whether the primary that was replaced has its slots again."""
    owner = _current_primary(context)
    return intent.is_fulfilled and owner is not None and owner.id == intent.primary


def record_report(context: SentinelContext, sender: Node) -> None:
    """Count a node's report as its answer to our pending request."""
    if context.sentinel.request is not None:
        context.sentinel.request.answered.add(sender.id)


def receive_question(context: SentinelContext, sender: Node, primary: Node) -> None:
    """Note that a client has asked `sender` to replace `primary`, and reply with a fresh report."""
    _record_intent(context, primary.id)
    reports.send(context, sender)


def advance(context: SentinelContext) -> None:
    """Expire the intent, and continue or answer our pending request. Runs after every event."""
    state = context.sentinel
    owner = _current_primary(context)
    if (intent := state.intent) is not None:
        if not intent.is_fulfilled and owner is not None and owner.id != intent.primary:
            intent.is_fulfilled = True
            intent.until_ms = context.now_ms + SAME_REQUEST_MS
        if context.now_ms >= intent.until_ms:
            state.intent = None
    if (request := state.request) is None:
        return
    if owner not in (None, request.primary):
        _answer(context)
    elif not request.has_chosen:
        _choose_when_answered(context, request)
    elif context.now_ms >= request.until_ms:
        _answer(context, TIMED_OUT)


def _answer(context: SentinelContext, error: str = "") -> None:
    context.sentinel.request = None
    context.emit(AnswerFailover(error))


def _choose_when_answered(context: SentinelContext, request: FailoverRequest) -> None:
    """Choose the successor and start its failover, once all reports are in or overdue.

    A node that never reports counts while it is connected.
    """
    expected = [node for node in successors.reachable_nodes(context) if node.connected]
    present = [
        node
        for node in expected
        if node.is_myself or node.id in request.answered or reports.of(context, node) is None
    ]
    if present != expected and context.now_ms < request.until_ms:
        return
    primary = request.primary
    if isinstance(choice := _choose(context, primary, present), str):
        _answer(context, choice)
        return
    request.has_chosen = True
    request.until_ms = context.now_ms + ANSWER_MS + context.settings.manual_failover_timeout_ms
    if primary not in present and choice.is_myself:
        manual_failover.take_over_if_safe(context, force=True)
    elif primary not in present:
        manual_failover.ask_to_force(context, choice, primary)
    elif primary.is_myself:
        hand_over(context, choice)
    elif reports.of(context, primary) is None:
        manual_failover.ask_to_take_over(context, choice)
    else:
        context.send(primary.link, reports.message_about(context, MessageKind.HAND_OVER, choice))


def _choose(context: Context, primary: Node, present: list[Node]) -> Node | str:
    """Return the best replica, or the error for the client.

    Without the primary, only a replica in durable mode will do. Its report then lists the shard's `members`.
    """
    if missing := successors.why_no_quorum(context, present):
        return f"NOQUORUM {missing}"
    replicas = [node for node in primary.replicas if node in present and not node.nofailover]
    known = {node: report for node in replicas if (report := reports.of(context, node)) and report.may_lead}
    if primary not in present:
        durable = {node: report for node, report in known.items() if report.members}
        if not durable:
            return NO_PRIMARY if known else NO_REPLICA
        return successors.best_replica(durable, is_forced=True)
    if linked := {node: each for node, each in known.items() if each.has_link and not each.health.is_broken}:
        return successors.best_replica(linked, is_forced=False)
    # The link of a node without a report may work. If it does not, the manual failover times out.
    unknown = [node for node in replicas if node.replication_offset and reports.of(context, node) is None]
    return min(unknown, key=lambda node: node.id) if unknown else NO_REPLICA


def hand_over(context: SentinelContext, replica: Node) -> None:
    """On the primary: ask the chosen replica to take over, unless another was just asked.

    Under load, two nodes may see different offsets and make different choices.
    """
    intent = _record_intent(context, context.myself.id) if replica.primary is context.myself else None
    if intent is not None and not context.manual.active and context.now_ms >= intent.next_choice_ms:
        intent.next_choice_ms = context.now_ms + ANSWER_MS
        manual_failover.ask_to_take_over(context, replica)
