"""`shoal torture --durable` fails a server that lacks a rule of durable mode, and passes the real one."""

import json

import pytest

from shoal.cli.torture.options import OVERLAPPING_FAULTS
from tests.torture.runs import plant, torture

pytestmark = pytest.mark.processes
SHORT = "--durable --seed 2 --interval 1 --clients 6 --rate 100 --json"


def elections(directory):
    """What the nodes have logged about them, in the order of time."""
    lines = [
        f"{line.split()[4]} {log.parent.name} {line.split(maxsplit=6)[6]}"
        for log in directory.glob("*/*/node.log")
        for line in log.read_text().splitlines()
        if any(word in line for word in ("Durable mode", "election", "failover"))
    ]
    return "\n".join(sorted(lines))


@pytest.mark.parametrize(
    ("bug", "fault", "replicas"),
    [
        ("replies-do-not-wait", "lagging-replica", 1),
        ("any-node-wins-a-term", "lagging-replica", 2),
        # With one replica, nobody confirms the wrong winner's term. The paused primary may then win the
        # next one when it resumes, and nothing is lost.
        ("a-restarted-node-is-complete", "stale-replica", 2),
    ],
)
def test_a_server_that_lacks_a_rule_loses_writes(tmp_path, monkeypatch, bug, fault, replicas):
    # The long interval gives the wrong node six node timeouts to win, also on a busy machine.
    options = f"--seconds 1 --interval 10 --faults {fault} --replicas {replicas} --logs {tmp_path}"
    status, output = torture(tmp_path, f"{SHORT} {options} {plant(bug, monkeypatch)}")
    assert status == 1, f"{output}\n{elections(tmp_path)}"
    assert json.loads(output)["counts"]["lost"] > 0, output


def test_the_real_server_survives_the_same_faults(tmp_path):
    status, output = torture(tmp_path, f"{SHORT} --seconds 4 --faults {','.join(OVERLAPPING_FAULTS)}")
    assert status == 0, output
    assert {fault["kind"] for fault in json.loads(output)["rounds"][0]["faults"]} == set(OVERLAPPING_FAULTS)
