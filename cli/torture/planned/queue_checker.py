"""Check the history of pushes, pops and deletions against the final data.

Every value is unique. So each acknowledged one must end in exactly one place: in the reply to a pop, in a key
that was deleted, or in the final data. A pop or a deletion with an unknown outcome may have taken it too.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from shoal.cli.torture.checkers import Anomaly, FinalLists, Finding
from shoal.cli.torture.history import Outcome
from shoal.cli.torture.planned.queue_workload import Action, QueueHistory, QueueOperation


def check_queues(history: QueueHistory, final: FinalLists) -> list[Finding]:
    """Return the findings of all keys that could be read."""
    by_key: defaultdict[bytes, list[QueueOperation]] = defaultdict(list)
    for operation in history.operations:
        assert isinstance(operation, QueueOperation)
        by_key[operation.key].append(operation)
    findings: list[Finding] = []
    for key, operations in by_key.items():
        if (values := final.get(key, [])) is None:
            continue
        findings += _extra_values(key, operations, values)
        if operations[0].action is Action.CREATE:
            findings += _check_created_key(key, operations, exists=bool(values))
        else:
            findings += _undone_pops(key, operations, values)
            findings += _lost_jobs(key, operations, values)
    return findings


def _extra_values(key: bytes, operations: Sequence[QueueOperation], final: list[bytes]) -> Iterator[Finding]:
    """Find the values that were never sent or were refused, and those that the final list holds twice."""
    pushes = {each.value: each for each in operations if each.adds}
    popped = [each.popped for each in operations if each.popped is not None]
    for value in dict.fromkeys([*popped, *final]):
        push = pushes.get(value)
        if push is None:
            yield Finding(Anomaly.PHANTOM, key, f"held {value!r:.40}, which was not sent to it", ())
        elif push.outcome is Outcome.FAILED:
            yield Finding(Anomaly.PHANTOM, key, f"held {push.number}, which was refused", (push,))
    seen: set[bytes] = set()
    for value in final:
        if value in seen and value in pushes:
            yield Finding(Anomaly.DUPLICATED, key, f"holds {value.decode()} twice", (pushes[value],))
        seen.add(value)


def _check_created_key(
    key: bytes, operations: Sequence[QueueOperation], *, exists: bool
) -> Iterator[Finding]:
    """Check a key that one client has created once, and has then tried to delete until it got a reply."""
    creation = next((each for each in operations if each.adds and each.outcome is Outcome.ACKNOWLEDGED), None)
    deletions = [each for each in operations if each.action is Action.DELETE]
    successful = next((each for each in deletions if each.has_deleted), None)
    fruitless = tuple(each for each in deletions if each.is_read)
    if successful is not None:
        if exists:
            yield Finding(Anomaly.UNDONE_DELETION, key, "exists, although it was deleted", (successful,))
    elif creation is None:
        return
    elif exists:
        if fruitless:
            yield Finding(Anomaly.STALE_READ, key, "exists, but was missing earlier", (*fruitless, creation))
    elif all(each.outcome is not Outcome.UNKNOWN for each in deletions):
        yield Finding(Anomaly.LOST, key, "is missing, but was never deleted", (creation, *fruitless))


def _undone_pops(key: bytes, operations: Sequence[QueueOperation], final: list[bytes]) -> Iterator[Finding]:
    """Find the pops whose value was popped again, or is in the final list."""
    latest: dict[bytes, QueueOperation] = {}
    for pop in operations:
        if pop.popped is None:
            continue
        if earlier := latest.get(pop.popped):
            yield Finding(Anomaly.UNDONE_POP, key, "delivered a value twice", (earlier, pop))
        latest[pop.popped] = pop
    for value in dict.fromkeys(final):
        if value in latest:
            yield Finding(Anomaly.UNDONE_POP, key, "holds a value that was popped", (latest[value],))


def _lost_jobs(key: bytes, operations: Sequence[QueueOperation], final: list[bytes]) -> Iterator[Finding]:
    """Find the acknowledged pushes that nothing accounts for.

    Each pop with an unknown outcome explains one missing job that it can have taken. With one producer, those
    jobs are a range of the pushes. So the most are explained if the pop that ended first takes the oldest.
    """
    present = {*final, *(each.popped for each in operations)}
    pushes = [each for each in operations if each.adds]
    missing = [each for each in pushes if each.outcome is Outcome.ACKNOWLEDGED and each.value not in present]
    numbers = {push.value: push.number for push in pushes}
    deliveries = [(each.precedes, numbers[each.popped]) for each in operations if each.popped in numbers]
    unknown_pops = [each for each in operations if not each.adds and each.outcome is Outcome.UNKNOWN]
    for pop in sorted(unknown_pops, key=lambda each: each.ends_before):
        if not missing:
            break
        # The queue is FIFO, so a job that is older than one delivered before this pop was gone already.
        newest = max((job for precedes, job in deliveries if precedes <= pop.number), default=-1)
        taken = next((job for job in missing if job.precedes > newest), None)
        if taken is not None and taken.number < pop.ends_before:
            missing.remove(taken)
    for push in missing:
        yield Finding(Anomaly.LOST, key, f"lacks {push.number}, which nobody popped", (push,))
