"""The plan of a round and its verdict."""

from datetime import UTC, datetime

import pytest

from shoal.cli.errors import CliError
from shoal.cli.torture.checkers import Anomaly, check
from shoal.cli.torture.options import LAYOUT_FAULTS, PLANNED_OPERATIONS, SINGLE_FAULTS, SYNC_FAULTS, FaultKind
from shoal.cli.torture.plan import plan_faults
from shoal.cli.torture.report import describe_round
from shoal.cli.torture.results import Evictions, Incident, Round
from shoal.cli.torture.workload import KeyRequest
from shoal.cluster.slots import key_slot
from tests.torture.runs import settings_of


def round_with_writes(times, *arguments):
    result = Round(settings_of("--clients", "1", *arguments), 1, datetime.now(UTC), seconds=10)
    request = KeyRequest(True, (b"key",), key_slot(result.settings.tags[0]))
    for length, now in enumerate(times, 1):
        result.history.complete(result.history.invoke(request, 0, "node1", now), [length], now)
    return result


@pytest.mark.parametrize(("evicted", "fails"), [(1200, False), (1250, True)])
def test_a_round_fails_if_much_more_is_evicted_than_written(evicted, fails):
    result = round_with_writes([1], "--maxmemory", "8")
    result.evictions.append(Evictions("a stalled sync", evicted, written_keys=1000, operations=0))
    assert result.failures() == ["1,250 keys were evicted for 1,000 written (a stalled sync)"] * fails


def test_the_seed_selects_the_faults():
    plan = plan_faults(settings_of(), 1)
    assert plan == plan_faults(settings_of(), 1) != plan_faults(settings_of(), 2)
    assert plan[:2] == plan_faults(settings_of("--seconds", "10"), 1)
    assert len(plan) == 12
    assert {fault.kind for fault in plan[:5]} == set(SINGLE_FAULTS)


def test_a_durable_round_has_the_overlapping_faults_too():
    def kinds(*options):
        return {fault.kind for fault in plan_faults(settings_of("--durable", *options), 1)}

    assert kinds() == set(FaultKind) - {*SYNC_FAULTS, *LAYOUT_FAULTS, *PLANNED_OPERATIONS}
    assert kinds("--maxmemory", "8") == kinds() | set(SYNC_FAULTS)
    assert kinds("--self-managing") == kinds() | set(LAYOUT_FAULTS)


@pytest.mark.parametrize("option", ["--linearizable-reads", "--faults=kill,empty-primary"])
def test_what_only_durable_mode_promises_is_refused_without_it(option):
    with pytest.raises(CliError, match="needs --durable"):
        settings_of(option)


@pytest.mark.parametrize(("options", "fails"), [([], False), (["--linearizable-reads"], True)])
def test_a_stale_read_fails_the_round_if_reads_are_linearizable(options, fails):
    result = round_with_writes([1], "--durable", *options)
    (write,) = result.history.operations
    read = result.history.invoke(KeyRequest(False, (b"key",), write.request.slot), 1, "node2", 2)
    result.history.complete(read, [[]], 2)
    result.findings = check(result.history, {b"key": [write.value]})
    assert [finding.anomaly for finding in result.findings] == [Anomaly.STALE_READ]
    assert bool(result.failures()) == fails


@pytest.mark.parametrize(
    ("option", "is_confirmed", "fails"),
    [("--wait", False, False), ("--wait", True, True), ("--durable", False, True)],
)
def test_a_lost_write_fails_the_round_if_it_was_guaranteed(option, is_confirmed, fails):
    result = round_with_writes([1], option)
    result.history.operations[0].is_confirmed = is_confirmed
    result.findings = check(result.history, {})
    assert result.failures() == ["the history breaks a guarantee (1 lost)"] * fails


def test_a_round_that_checked_nothing_fails():
    result = round_with_writes([])
    result.final = {b"key": None}
    assert len(result.failures()) == 2


def test_outages_and_losses_are_attributed_to_their_fault():
    result = round_with_writes(tick / 10 for tick in range(100) if not 60 < tick < 80)
    result.incidents = [Incident(FaultKind.PAUSE, "", 1, 2, 3), Incident(FaultKind.KILL, "", 6.05, 8, 9)]
    result.findings = check(result.history, {})[58:61]
    report = describe_round(result)
    assert report["availability"] == 0.8
    assert [(each["outage"], each["lost"]) for each in report["faults"]] == [(0, 0), (2, 3)]
