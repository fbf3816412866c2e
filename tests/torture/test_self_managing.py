"""`shoal torture --self-managing`."""

import json
from unittest.mock import Mock

import pytest

from shoal.cli.errors import CliError
from shoal.cli.torture.footprints import MEGABYTE, Footprint, find_leaks
from shoal.cli.torture.options import LAYOUT_FAULTS, FaultKind
from shoal.cli.torture.plan import Fault
from shoal.cli.torture.spared_node import divert
from tests.torture.runs import SHORT, plant, settings_of, torture


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ("--faults wipe", "needs --self-managing"),
        ("--self-managing --single-shard --faults layout", "needs several shards"),
        ("--self-managing --replicas 0", "needs replicas"),
        ("--self-managing --wait", "keep their size"),
        ("--self-managing --maxmemory 16", "keep their size"),
    ],
)
def test_options_that_cannot_work_are_refused(options, error):
    with pytest.raises(CliError, match=error):
        settings_of(*options.split())


@pytest.mark.parametrize(
    ("memory", "data", "descriptors", "leaks"),
    [
        ([50, 50, 90, 50, 50, 90], [0] * 6, [30, 30, 99, 30, 99, 30], []),
        ([50, 60, 70, 80, 80, 80], [0, 10, 20, 30, 0, 0], [None] * 6, []),
        ([50, 53, 56, 59, 62, 65], [0] * 6, [30] * 6, ["9.0 MB beyond its data"]),
        ([50] * 6, [0] * 6, [30, 45, 60, 75, 90, 105], ["45 descriptors"]),
    ],
    ids=["peaks", "drained", "memory", "descriptors"],
)
def test_a_leak_is_lasting_growth_that_the_data_do_not_explain(memory, data, descriptors, leaks):
    rows = zip(memory, data, descriptors, strict=True)
    footprints = [
        Footprint(0, "primary", rss * MEGABYTE, held * MEGABYTE, count) for rss, held, count in rows
    ]
    assert find_leaks(footprints, settings_of("--self-managing")) == leaks


@pytest.mark.parametrize(
    ("spared", "kinds"),
    [
        (0, {"kill", "wipe", "layout-wipe", "lagging-replica", "empty-primary"}),
        (1, {"stale-replica", "empty-replica"}),
    ],
    ids=["primary", "replica"],
)
def test_only_faults_that_would_kill_the_spared_node_hit_another_shard(spared, kinds):
    settings, nodes = settings_of("--self-managing", "--durable"), [Mock() for _ in range(4)]
    live = [Mock(id=number, address=Mock(port=number)) for number in range(4)]
    live[0].entry.slot_bits, live[2].entry.slot_bits = 1, ~1
    view = Mock(primaries=live[::2], replicas_of=lambda primary: [live[primary + 1]])
    testbed = Mock(settings=settings, nodes=nodes, by_port=nodes, layout=settings.layouts[0])
    faults = [Fault(kind, 0, 1, False, False, False, 0) for kind in settings.faults if kind != "reshard"]
    assert {each.kind for each in faults if divert(testbed, view, each, nodes[spared]).slot} == kinds
    live[0].entry.slot_bits = ~0
    diverted = {divert(testbed, view, each, nodes[spared]).kind for each in faults if each.kind in kinds}
    assert diverted == {FaultKind.PAUSE}, "there is no other shard"


@pytest.mark.processes
def test_a_leaking_server_survives_wipes_and_layouts_and_fails_only_for_its_leaks(tmp_path, monkeypatch):
    options = f"--self-managing --plain --durable --seconds 3 --faults {','.join(LAYOUT_FAULTS)} --json"
    status, output = torture(tmp_path, f"{SHORT} {options} {plant('info-leaks', monkeypatch)}")
    (result,) = json.loads(output)["rounds"]
    assert status == 1
    assert [each.partition(" by ")[0] for each in result["failures"]] == ["the spared node grew"] * 2, output
    assert {fault["kind"] for fault in result["faults"]} == set(LAYOUT_FAULTS)
    assert len(result["spared_node"]) == 3
