"""Which differences between two outcomes count."""

from __future__ import annotations

from tests.bench.schedules.outcome import Census, Outcome, ShardOutcome
from tests.bench.schedules.verdict import Fault, compare, repeated

STEP_MS = 200
END_MS = 20_000


def batches(*seconds: float) -> set[int]:
    """The batches of some spans, each given by its start and its end."""
    ms = [round(1000 * each) for each in seconds]
    return {
        batch for start, end in zip(ms[::2], ms[1::2], strict=True) for batch in range(start, end, STEP_MS)
    }


def outcome(*, down=(), lost=(), revived=(), censuses=(), has_recovered=True) -> Outcome:
    written = set(range(0, END_MS, STEP_MS)) - batches(*down)
    shard = ShardOutcome(
        written=written,
        deleted=written,
        failed=dict.fromkeys(batches(*down), STEP_MS),
        new_keys=written - batches(*lost),
        old_keys=batches(*revived) | batches(*down),
    )
    return Outcome({"a": shard}, [*censuses, census(END_MS, shard.new_keys, ())], has_recovered)


def census(at_ms: int, present: set[int], missing: tuple[str, ...] = ("a1",)) -> Census:
    return Census(at_ms, missing, frozenset(("a", batch) for batch in present))


def during(start: int, end: int, present: set[int], missing: tuple[str, ...] = ("a1",)) -> list[Census]:
    return [census(at_ms, present, missing) for at_ms in range(1000 * start, 1000 * end, 600)]


def faults(subject: Outcome, reference: Outcome) -> set[Fault]:
    return set(compare(subject, reference).faults)


def test_one_lost_write_counts_although_the_reference_loses_more_of_others():
    assert faults(outcome(lost=(5, 5.2)), outcome(lost=(0, 5))) == {Fault.LOSS}


def test_a_write_that_both_lose_does_not_count():
    assert compare(outcome(lost=(1, 3)), outcome(lost=(0, 3))).lines == []


def test_a_lost_write_that_only_shoal_has_acknowledged_is_reported_apart():
    verdict = compare(outcome(lost=(2, 3)), outcome(down=(2, 4)))
    assert not verdict.faults
    assert "did not acknowledge: 5 (from 2.0 to 2.8 s)" in verdict.remarks[0]


def test_a_revived_key_counts_only_if_the_reference_has_kept_its_batch():
    assert faults(outcome(revived=(1, 2)), outcome()) == {Fault.REVIVAL}
    assert faults(outcome(lost=(1, 2), revived=(1, 2)), outcome(lost=(0, 2))) == set()


def test_a_shard_may_be_down_for_one_node_timeout_longer():
    assert faults(outcome(down=(2, 7)), outcome(down=(2, 5))) == set()
    assert faults(outcome(down=(2, 7.2)), outcome(down=(2, 5))) == {Fault.OUTAGE}


def test_an_earlier_gain_does_not_make_up_for_a_long_outage():
    assert faults(outcome(down=(10, 13)), outcome(down=(2, 8))) == set()
    assert faults(outcome(down=(10, 15)), outcome(down=(2, 8))) == {Fault.OUTAGE}


def test_an_outage_is_excused_while_only_a_missing_node_has_a_write():
    subject = outcome(down=(2, 12), censuses=during(2, 10, batches(0, 1.8)))
    verdict = compare(subject, outcome(down=(2, 5)))
    assert not verdict.faults
    assert "up to 1 acknowledged writes were only on missing nodes (a1)" in verdict.remarks[0]


def test_the_excuse_ends_when_the_node_could_serve_again():
    subject = outcome(down=(2, 15), censuses=during(2, 10, batches(0, 1.8)))
    assert faults(subject, outcome(down=(2, 5))) == {Fault.OUTAGE}


def test_an_outage_that_saves_no_write_has_no_excuse():
    reference = outcome(down=(2, 5), lost=(1, 2))
    on_a_running_node = outcome(down=(2, 12), censuses=during(2, 10, batches(0, 2)))
    lost_anyway = outcome(down=(2, 12), lost=(1, 2), censuses=during(2, 10, batches(0, 1)))
    assert faults(on_a_running_node, reference) == faults(lost_anyway, reference) == {Fault.OUTAGE}


def test_a_cluster_must_recover_if_the_reference_does():
    assert faults(outcome(has_recovered=False), outcome()) == {Fault.NO_RECOVERY}
    assert faults(outcome(has_recovered=False), outcome(has_recovered=False)) == set()


def test_a_fault_counts_only_if_its_kind_repeats():
    assert repeated([{Fault.LOSS, Fault.OUTAGE}, set(), {Fault.OUTAGE}]) == {Fault.OUTAGE}
