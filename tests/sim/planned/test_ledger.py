"""The ledger accepts each outcome of a command without a reply, and nothing else."""

from __future__ import annotations

import pytest

from tests.sim.checkers import Violation
from tests.sim.planned.ledger import Queue, Register

pytestmark = pytest.mark.smoke


def register_with(value: str | None) -> Register:
    register = Register("key")
    register.record_write("old", replaced=None)
    register.record_write(value, replaced="old")
    return register


def queue_with_jobs(count: int) -> Queue:
    queue = Queue("jobs")
    queue.record_push(queue.new_jobs(count, now_ms=100))
    return queue


@pytest.mark.parametrize("found", ["old", None])
def test_an_acknowledged_value_must_stay(found):
    with pytest.raises(Violation, match="lost write"):
        register_with("new").record_write("next", replaced=found)


def test_a_deleted_key_must_stay_absent():
    with pytest.raises(Violation, match="undone deletion"):
        register_with(None).record_write("next", replaced="old")


@pytest.mark.parametrize("found", ["new", "unanswered"])
def test_a_write_without_a_reply_may_have_run_until_the_next_reply(found):
    register = register_with("new")
    register.record_unanswered_write("unanswered")
    register.record_write("next", replaced=found)
    with pytest.raises(Violation, match="lost write"):
        register.record_write("last", replaced="unanswered")


def test_no_job_is_popped_twice():
    queue = queue_with_jobs(2)
    queue.record_pop([0], now_ms=200)
    with pytest.raises(Violation, match="undone pop: job 0"):
        queue.record_pop([0, 1], now_ms=300)


def test_a_job_whose_push_got_no_reply_may_be_missing():
    queue = Queue("jobs")
    queue.new_jobs(2, now_ms=100)
    assert queue.check_drained() == 0


def test_a_pop_without_a_reply_accounts_for_as_many_jobs_as_it_asked_for():
    queue = queue_with_jobs(3)
    queue.record_unanswered_pop(2, began_ms=200, now_ms=300)
    with pytest.raises(Violation, match="lost write: job 2"):
        queue.check_drained()
    queue.record_pop([2], now_ms=400)
    assert queue.check_drained() == 2


@pytest.mark.parametrize(("began_ms", "ended_ms"), [(10, 90), (410, 500)])
def test_a_pop_without_a_reply_cannot_have_taken_a_job_before_its_push_or_after_its_turn(began_ms, ended_ms):
    queue = queue_with_jobs(2)
    queue.record_pop([1], now_ms=400)
    queue.record_unanswered_pop(1, began_ms, ended_ms)
    with pytest.raises(Violation, match="lost write: job 0"):
        queue.check_drained()
