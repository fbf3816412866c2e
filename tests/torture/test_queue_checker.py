"""The checker of pushes, pops and deletions, and the workload that feeds it."""

from collections import defaultdict
from random import Random

import pytest

from shoal.cli.errors import ReplyError
from shoal.cli.torture.planned.queue_checker import check_queues
from shoal.cli.torture.planned.queue_workload import (
    CYCLE_SECONDS,
    FILL_SECONDS,
    Action,
    Consumer,
    Producer,
    QueueHistory,
    queue_request,
)

KEY = b"key"
TIMES_OUT = object()
DISCONNECTS = object()
REFUSED = ReplyError("CLUSTERDOWN The cluster is down")
PUSH = (Action.PUSH, 1)
CREATE = (Action.CREATE, 1)


def findings_of(steps, final):
    """Each step is an action and its reply. A push's value is the index of its step."""
    history = QueueHistory()
    for action, reply in steps:
        operation = history.invoke(queue_request(action, KEY), 0, "node1", 0)
        if reply is DISCONNECTS:
            operation.ends_before = len(history.operations)
        elif reply is not TIMES_OUT:
            history.complete(operation, [reply], 0)
    findings = check_queues(history, {KEY: final})
    return [(each.anomaly, *(operation.number for operation in each.operations[:1])) for each in findings]


def pop(reply):
    return Action.POP, reply


def delete(reply):
    return Action.DELETE, reply


QUEUES = {
    "popped or kept": ([PUSH, PUSH, pop(b"0")], [b"1"], []),
    "lost": ([PUSH, PUSH], [b"1"], [("lost", 0)]),
    "unreadable": ([PUSH], None, []),
    "an unknown push may be missing": ([(Action.PUSH, TIMES_OUT)], [], []),
    "an unknown push may be there": ([(Action.PUSH, TIMES_OUT)], [b"0"], []),
    "popped twice": ([PUSH, pop(b"0"), (Action.BLOCKING_POP, [KEY, b"0"])], [], [("undone_pop", 1)]),
    "popped and kept": ([PUSH, pop(b"0")], [b"0"], [("undone_pop", 1)]),
    "kept twice": ([PUSH], [b"0", b"0"], [("duplicated", 0)]),
    "refused and popped": ([(Action.PUSH, REFUSED), pop(b"0")], [], [("phantom", 0)]),
    "never sent": ([pop(None)], [b"7"], [("phantom",)]),
    "an unknown pop explains one job": ([PUSH, PUSH, pop(DISCONNECTS)], [], [("lost", 1)]),
    "a refused pop explains none": ([PUSH, pop(REFUSED)], [], [("lost", 0)]),
    "nor does an unblocked one": ([PUSH, (Action.BLOCKING_POP, ReplyError("UNBLOCKED"))], [], [("lost", 0)]),
    "nor one that ended before the push": ([pop(DISCONNECTS), PUSH], [], [("lost", 1)]),
    "nor one after a newer job": ([PUSH, PUSH, pop(b"1"), pop(DISCONNECTS)], [], [("lost", 0)]),
    "a pop may run after its timeout": ([pop(TIMES_OUT), PUSH], [], []),
    "each pop gets a job that suits it": ([pop(TIMES_OUT), PUSH, pop(DISCONNECTS), PUSH], [], []),
}
CREATED_KEYS = {
    "kept": ([CREATE], [b"0"], []),
    "deleted": ([CREATE, delete(1)], [], []),
    "lost": ([CREATE, delete(REFUSED)], [], [("lost", 0)]),
    "lost before its deletion": ([CREATE, delete(0)], [], [("lost", 0)]),
    "deleted without a reply": ([CREATE, delete(DISCONNECTS), delete(0)], [], []),
    "back after its deletion": ([CREATE, delete(1)], [b"0"], [("undone_deletion", 1)]),
    "missing for a while": ([CREATE, delete(0)], [b"0"], [("stale_read", 1)]),
    "created late": ([(Action.CREATE, TIMES_OUT), delete(0)], [b"0"], []),
    "created after a redirect": ([(Action.CREATE, ReplyError("MOVED 1 :1")), CREATE], [b"1"], []),
}


@pytest.mark.parametrize(("steps", "final", "expected"), QUEUES.values(), ids=list(QUEUES))
def test_each_job_ends_in_exactly_one_place(steps, final, expected):
    assert findings_of(steps, final) == expected


@pytest.mark.parametrize(("steps", "final", "expected"), CREATED_KEYS.values(), ids=list(CREATED_KEYS))
def test_a_key_exists_from_its_creation_to_its_deletion(steps, final, expected):
    assert findings_of(steps, final) == expected


def execute(lists, command):
    """A server without faults, on which BLPOP times out at once."""
    name, key, *arguments = command
    if name == b"RPUSH":
        lists[key] += arguments
        return len(lists[key])
    if name == b"DEL":
        return int(bool(lists.pop(key, None)))
    if not lists[key]:
        return None
    return lists[key].pop(0) if name == b"LPOP" else [key, lists[key].pop(0)]


def test_the_workload_fills_and_empties_its_slot_in_each_cycle():
    history = QueueHistory()
    lists = defaultdict(list)
    sizes = []
    per_second = 30
    sources = [Producer(Random(1), b"tag", history, lambda: len(sizes) / per_second), Consumer(b"tag")]
    for _ in range(int(CYCLE_SECONDS * per_second)):
        for source in sources:
            operation = history.invoke(source.next_request(), 0, "node1", 0)
            history.complete(operation, [execute(lists, *operation.commands())], 0)
        sizes.append(sum(map(len, lists.values())))
    assert sizes[int(FILL_SECONDS * per_second)] > 50
    assert not any(sizes[-per_second:])
    assert {each.action for each in history.operations if not each.is_read} == set(Action)
    assert check_queues(history, lists) == []
