"""The checkers find each planted anomaly, and nothing in a correct history."""

from collections import defaultdict
from random import Random

import pytest

from shoal.cli.errors import ReplyError
from shoal.cli.torture.checkers import check
from shoal.cli.torture.history import History, Outcome
from shoal.cli.torture.workload import KeyRequest, Workload, spread_tags
from shoal.cluster.slots import key_slot

QUEUED = [b"OK", b"QUEUED", b"QUEUED"]


def values(numbers):
    return [b"%d" % number for number in numbers]


class Script(History):
    """A handwritten history. A write's value is its index."""

    def begin(self, keys, is_write=True):
        return self.invoke(KeyRequest(is_write, tuple(key.encode() for key in keys), 0), 0, "node", 0)

    def _run(self, keys, is_write, results):
        self.complete(self.begin(keys, is_write), [*QUEUED, results] if len(keys) > 1 else results, 0)
        return self

    def write(self, **replies):
        return self._run(replies, True, list(replies.values()))

    def read(self, **lists):
        return self._run(lists, False, [values(each) for each in lists.values()])

    def unknown(self, keys):
        self.begin(keys)
        return self

    def found(self, **lists):
        final = {key.encode(): each and values(each) for key, each in lists.items()}
        return [(each.anomaly, *(one.number for one in each.operations)) for each in check(self, final)]


def test_lost_writes():
    assert Script().write(a=1).write(a=2).write(a=2).found(a=[0, 2]) == [("lost", 1)]
    assert Script().write(a=1, b=1).found() == [("lost", 0)]


def test_an_unreadable_key_is_not_checked():
    assert Script().write(a=1, b=1).found(a=[0], b=None) == []


def test_an_unknown_write_may_take_effect_late_or_never():
    assert Script().unknown("a").write(a=1).found(a=[1]) == []
    assert Script().unknown("a").write(a=1).read(a=[1]).found(a=[1, 0]) == []


def test_phantoms():
    assert Script().write(a=1).found(a=[0], b=[0]) == [("phantom",)]
    assert Script().write(a=ReplyError("NOREPLICAS no")).found(a=[0]) == [("phantom", 0)]
    assert Script().read(a=[7]).found() == [("phantom", 0)]
    assert Script().read(a=[1]).write(a=1).found(a=[1]) == [("phantom", 0)]


def test_duplicates():
    assert Script().write(a=1).found(a=[0, 0]) == [("duplicated", 0)]
    assert Script().write(a=1).read(a=[0, 0]).found(a=[0]) == [("duplicated", 0, 1)]


def test_reorderings():
    assert Script().write(a=1).write(a=1).found(a=[1, 0]) == [("reordered", 0, 1)]
    assert Script().unknown("a").write(a=1).found(a=[0, 1]) == [("reordered", 1)]
    assert Script().unknown("a").unknown("a").read(a=[1, 0]).found(a=[0, 1]) == [("reordered", 2)]


def test_a_gap_is_worse_than_a_lost_end():
    assert Script().write(a=1).write(a=2).found(a=[1]) == [("lost", 0), ("reordered", 1)]


def test_torn_transactions():
    assert Script().unknown("ab").found(b=[0]) == [("torn", 0)]
    assert Script().unknown("ab").read(a=[0], b=[]).found(a=[0], b=[0]) == [("torn", 0, 1)]


def test_a_read_of_a_write_that_is_undone():
    assert Script().unknown("a").read(a=[0]).write(a=1).found(a=[2]) == [("undone_read", 1, 0)]


def test_stale_reads():
    assert Script().write(a=1).read(a=[]).found(a=[0]) == [("stale_read", 1, 0)]
    assert Script().unknown("a").read(a=[0]).read(a=[]).found(a=[0]) == [("stale_read", 2, 1)]


@pytest.mark.parametrize(
    ("replies", "outcome", "error"),
    [
        ([b"OK", ReplyError("MOVED 1 x:1"), b"QUEUED", ReplyError("EXECABORT")], "failed", "MOVED 1 x:1"),
        ([ReplyError("BUSY"), 1, 1, ReplyError("ERR EXEC without MULTI")], "unknown", "BUSY"),
        ([*QUEUED, [1, None]], "unknown", "unexpected reply [1, None]"),
    ],
)
def test_only_a_refusal_counts_as_a_failure(replies, outcome, error):
    script = Script()
    operation = script.begin("ab")
    script.complete(operation, replies, 1)
    assert (operation.outcome, operation.error) == (outcome, error)


def execute(store, commands):
    results = []
    for name, *arguments in commands:
        if name == b"RPUSH":
            store[arguments[0]].append(arguments[1])
            results.append(len(store[arguments[0]]))
        elif name == b"LRANGE":
            results.append(list(store[arguments[0]]))
    return [*QUEUED, results] if len(commands) > 1 else results


@pytest.mark.parametrize("rolls_back", [False, True])
def test_concurrent_clients_of_a_model_server_lose_exactly_what_it_rolls_back(rolls_back):
    random, history, store = Random(1), History(), defaultdict(list)
    workload = Workload(random, spread_tags(3))
    sent, answered, undone = [], [], []
    for now in range(4000):
        sent.append(history.invoke(workload.next_request(), 0, "node", now))
        if len(sent) > 5:
            operation = sent.pop(random.randrange(5))
            answered.append((operation, execute(store, operation.commands())))
            if rolls_back and 2000 < now <= 2100 and operation.request.is_write:
                undone.append(operation)
        if len(answered) > 5:
            operation, replies = answered.pop(random.randrange(5))
            if random.random() < 0.9:
                history.complete(operation, replies, now)
        if now == 2100:
            for key in (key for write in undone for key in write.request.keys):
                store[key].pop()

    findings = check(history, store)
    assert {each.anomaly for each in findings} == ({"lost", "undone_read"} if rolls_back else set())
    lost = {each.operations[0] for each in findings if each.anomaly == "lost"}
    assert lost == {write for write in undone if write.outcome is Outcome.ACKNOWLEDGED}
    assert max(map(len, store.values())) <= 48
    assert {key_slot(key) * 3 // 16384 for key in history.used_keys()} == {0, 1, 2}
