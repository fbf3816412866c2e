"""The Kubernetes manifests, with network namespaces as pods."""

import subprocess
import sys

import pytest

from tests.processes.namespaces import require_namespaces
from tests.processes.pods import MANIFESTS

pytestmark = pytest.mark.processes


def run_pods(*more: str) -> str:
    require_namespaces()
    options = ("--rounds", "1", "--one-by-one", "1", "--rate", "25", *more)
    command = [sys.executable, "-m", "tests.bench.pod_restarts", *options]
    done = subprocess.run(command, cwd=MANIFESTS.parents[1], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_pods_form_a_cluster_and_keep_all_confirmed_writes_when_they_restart_with_new_addresses() -> None:
    assert "round 1, SIGKILL, new addresses" in run_pods()


def test_self_managing_pods_need_no_job_and_replace_lost_volumes() -> None:
    assert run_pods("--self-managing", "first").count("without its volume") == 2
