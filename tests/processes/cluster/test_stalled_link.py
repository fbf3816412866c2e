"""A replication link whose packets are lost while the nodes can still reach each other, as after a partition.

The test runs this module in a network namespace of its own.
"""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.processes.migration.atomic import pipeline
from tests.processes.namespaces import ISOLATED, ip, require_namespaces
from tests.processes.nodes import running_cluster, wait_until

pytestmark = pytest.mark.processes

DIRECTIVES = ("--cluster-node-timeout", "1000", "--repl-timeout", "3600")


@pytest.mark.skipif(sys.platform != "linux", reason="needs TCP_USER_TIMEOUT")
def test_a_replica_replaces_a_stalled_link_and_still_counts_once(tmp_path: Path) -> None:
    require_namespaces()
    command = [*ISOLATED, sys.executable, "-m", __name__, str(tmp_path)]
    done = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def stall_the_link(directory: Path) -> None:
    ip("link set lo up", "rule add pref 100 lookup local", "rule delete pref 0")
    with running_cluster(directory, 1, 1, *DIRECTIVES) as (primary, replica):
        assert pipeline(primary, [("SET", "before", 1), ("WAIT", 1, 0)]) == ["OK", 1]
        (port,) = re.findall(r" addr=\S+:(\d+)", primary.ask("CLIENT", "LIST", "TYPE", "replica"))
        ip(*(f"rule add pref 10 ipproto tcp {end} {port} blackhole" for end in ("sport", "dport")))
        primary.ask("SET", "after", 1)
        wait_until(lambda: pipeline(replica, [("READONLY",), ("GET", "after")])[1], "the write arrives")
        assert primary.info("stats")["sync_full"] == "1"
        assert primary.info("replication")["connected_slaves"] == "1"
        assert primary.ask("WAIT", 2, 100) <= 1


if __name__ == "__main__":
    stall_the_link(Path(sys.argv[1]))
