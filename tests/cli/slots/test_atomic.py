"""Atomic moves, and `fix` on generated damage. SHOAL_REAL_REPAIRS sets the number of repairs."""

from __future__ import annotations

import signal
import subprocess
from functools import partial
from random import Random

import pytest

from tests.cli.breakage import Breakage
from tests.cli.conftest import shoal, shoal_command
from tests.processes.migration.atomic import finish, pipeline
from tests.processes.migration.peer_clusters import REDIS88, VALKEY, cluster_of
from tests.processes.nodes import DEADLINE_SECONDS, SHOAL, running_cluster
from tests.support.peers import REDIS88_SERVER, VALKEY9_SERVER, needs
from tests.support.sizes import REAL_REPAIRS

pytestmark = [pytest.mark.processes, pytest.mark.smoke]


@needs(REDIS88_SERVER, VALKEY9_SERVER)
@pytest.mark.parametrize(
    ("servers", "options", "atomic"),
    [
        ([SHOAL, SHOAL], [], 10),
        ([SHOAL, SHOAL], ["--key-by-key"], 0),
        ([VALKEY, SHOAL], [], 10),
        ([REDIS88, REDIS88], [], 10),
        ([SHOAL, REDIS88], [], 0),
    ],
)
def test_reshard_is_atomic_if_both_nodes_support_it(tmp_path, servers, options, atomic):
    with cluster_of(tmp_path, servers, []) as (source, target):
        done = shoal(
            "reshard", source.address, "--to", target.address, "--ranges", "0-9", "--yes", "--json", *options
        )
        assert (done.status, done.document["warnings"]) == (0, []), done
        assert (done.document["moved_keys"], done.document["moved_atomically"]) == (12, atomic)
        assert target.ask("DBSIZE") == 12


@needs(REDIS88_SERVER)
def test_redis_gets_slots_of_two_sources_atomically(tmp_path):
    with cluster_of(tmp_path, [REDIS88] * 3, []) as (first, target, third):
        for to, slots, moved in ((third, "0-4", 5), (target, "0-9", 10)):
            done = shoal("reshard", first.address, "--to", to.address, "--ranges", slots, "--yes", "--json")
            assert (done.status, done.document["moved_atomically"]) == (0, moved), done
        assert target.ask("DBSIZE") == 12


def test_progress_is_reported_and_ctrl_c_cancels_the_migration(tmp_path):
    with cluster_of(tmp_path, [SHOAL, SHOAL], [], "--rdb-key-save-delay", "100000000") as (source, target):
        command = shoal_command("reshard", source.address, "--to", target.address, "--ranges", "0-9", "--yes")
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as tool:
            try:
                progress = next(line for line in tool.stdout if line.startswith("Copied"))
                tool.send_signal(signal.SIGINT)
                _, errors = tool.communicate(timeout=DEADLINE_SECONDS)
            finally:
                tool.kill()
        assert "/12 keys, " in progress and "B (" in progress and progress.endswith(" left\n")
        assert tool.returncode == 130 and "--ranges 0-9" in errors
        assert finish(source, target)["state"] == "cancelled"
        assert (source.ask("DBSIZE"), target.ask("DBSIZE")) == (12, 0)


@pytest.mark.parametrize("seed", range(REAL_REPAIRS))
def test_fix_repairs_a_generated_broken_cluster(tmp_path, seed):
    with running_cluster(tmp_path, 3, 0, "--cluster-require-full-coverage", ("yes", "no")[seed % 2]) as nodes:
        breakage = Breakage([partial(pipeline, node) for node in nodes], Random(seed))
        breakage.apply()
        fixed = shoal("fix", nodes[0].address, "--search-multiple-owners", "--yes", "--force")
        assert fixed.status == 0, fixed.out
        breakage.check_repaired()
