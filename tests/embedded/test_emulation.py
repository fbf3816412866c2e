"""The fixtures, `shoal run` and `shoal up` with an emulated server."""

from __future__ import annotations

import re

import pytest

import shoal
from tests.cli.runs import Place
from tests.embedded.projects import run_suite

pytestmark = pytest.mark.processes


def test_the_summary_names_the_line_and_the_version_of_each_swallowed_refusal() -> None:
    output = run_suite("emulated.py", "--shoal-emulate=redis:6.2")
    assert "5 passed" in output
    assert output.count(" refused ") == 3, output
    for expected in (
        r"redis:6.2 refused HEXPIRE, which needs Redis 7.4 or Valkey 9.0.\n.*\n"
        r" +line: emulated.py:12: client.execute_command.*\n +test: .*test_a_command\[1\] and 1 more",
        r"refused SET with both NX and GET, which needs Redis 7.0 .*\n.*\n +line: emulated.py:22:",
        r"refused EXPIRETIME in a script, .*\n +command: EVALSHA .*\n +line: emulated.py:27: script\(\)",
    ):
        assert re.search(expected, output), output


def test_a_marker_alone_starts_the_summary() -> None:
    assert "refused nothing" in run_suite("emulated.py", "-k", "marker")


def test_a_cluster_of_the_oldest_version_forms_moves_slots_and_is_reset() -> None:
    config = {"emulate": "redis:6.2"}
    with shoal.Cluster(primaries=2, replicas=0, config=config) as cluster, cluster.client() as client:
        client.set("k", "v")
        target = next(node for node in cluster.nodes if node is not cluster.primary_of("k"))
        cluster.reshard(to=target, keys=["k"])
        assert cluster.primary_of("k") is target
        assert client.get("k") == b"v"
        cluster.reset()
        assert client.get("k") is None


def test_shoal_run_lists_the_refusals_and_keeps_the_status(tmp_path) -> None:
    script = "shoal cli GETDEL k; shoal cli EXPIRE k 5 NX; shoal cli EXPIRE other 5 NX; exit 3"
    status, _, errors = Place(tmp_path).call("shoal", "run", "--emulate", "redis:6.2", "sh", "-c", script)
    assert status == 3
    assert errors.endswith(
        "redis:6.2 refused EXPIRE NX, which needs Redis 7.0 or Valkey 7.2.\n    command: EXPIRE k 5 NX\n"
    )


@pytest.mark.parametrize("words", [("run", "--emulate", "redis:5", "true"), ("up", "--emulate", "redis")])
def test_an_unknown_server_gets_the_list_of_known_ones(tmp_path, words) -> None:
    status, _, errors = Place(tmp_path).call("shoal", *words)
    assert status == 2
    assert "redis:6.2, redis:7.0" in errors
