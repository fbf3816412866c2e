"""What an operator does with deploy/self-managing. Each trial goes on with the cluster of the one before."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.processes.kubernetes.control_plane import RefusedError
from tests.processes.kubernetes.deployment import Deployment, ask
from tests.processes.pods import MANIFESTS, SECRETS
from tests.processes.releases import GIT

RELEASES = ("569ee32", "254432aa", "8cb61e9f", "81a858dc")
"""Those that have manifests, oldest first."""


def _released_manifests(commit: str, directory: Path) -> Path:
    directory.mkdir()
    archive = subprocess.check_output([*GIT, "archive", commit, "deploy"])
    subprocess.run(["tar", "-x", "--no-same-owner", "-C", directory], input=archive, check=True)
    return directory / "deploy"


def _edit(folder: Path, old: str, new: str) -> None:
    file = folder / "kustomization.yaml"
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


def _scale(deployment: Deployment, pods: int) -> None:
    deployment.plane.kubectl("scale", "statefulset/shoal", f"--replicas={pods}")


def _wait_for_pods(deployment: Deployment, count: int) -> None:
    deployment.wait_until(lambda: len(deployment.addresses()) == count, f"{count} pods run")


def _passes_check(deployment: Deployment) -> bool:
    """The manual's check before an update."""
    address = f"{deployment.addresses()['shoal-0']}:6379"
    command = [sys.executable, "-m", "shoal.cli.main", "check", address, "--strict"]
    environment = os.environ | {"REDISCLI_AUTH": SECRETS["password"]}
    with (deployment.directory / "check.log").open("w") as log:
        return subprocess.call(command, env=environment, stdout=log, stderr=log) == 0


def the_last_release_founds_a_cluster(deployment: Deployment) -> None:
    kubectl = deployment.plane.kubectl
    kubectl("label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
    kubectl(
        "create", "secret", "generic", "shoal", *(f"--from-literal={key}={SECRETS[key]}" for key in SECRETS)
    )
    kubectl(
        "apply", "-k", _released_manifests(RELEASES[-1], deployment.directory / "released") / "self-managing"
    )
    deployment.require_whole(3)


def all_released_manifests_upgrade(deployment: Deployment) -> None:
    """The API server refuses to change some fields, and resets those that a manifest drops. No pod runs."""
    kubectl = deployment.plane.kubectl
    for commit in RELEASES:
        for file in _released_manifests(commit, deployment.directory / commit).glob("*/kustomization.yaml"):
            namespace = f"{file.parent.name}-{commit}"
            deployment.plane.request("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
            kubectl("apply", "-n", namespace, "-k", file.parent)
            pods = deployment.stateful_set(namespace)["spec"]["replicas"]
            kubectl("apply", "-n", namespace, "-k", MANIFESTS.with_name(file.parent.name))
            assert deployment.stateful_set(namespace)["spec"]["replicas"] == pods, namespace


def a_rollout_waits_for_each_copy(deployment: Deployment) -> None:
    """Both pods of one shard return with empty volumes, so its keys survive only if the rollout waits."""
    kubelet, copies = deployment.kubelet, []
    histories = {name: state["master_replid"] for name, state in deployment.states().items()}
    kubelet.losing_volumes = {name for name in histories if histories[name] == histories["shoal-5"]}
    assert len(kubelet.losing_volumes) == 2
    kubelet.on_deletion = lambda: copies.append(deployment.count_copies())
    _edit(deployment.overlay.with_name("kubernetes"), "newTag: latest", "newTag: next")
    before = deployment.addresses()
    deployment.plane.kubectl("apply", "--server-side", "--force-conflicts", "-k", deployment.overlay)
    for name in sorted(before, reverse=True):
        deployment.wait_until(
            lambda name=name: deployment.addresses().get(name) not in (None, before[name]),
            f"{name} is replaced",
        )
        assert set(copies) == {3}, f"the rollout went on while a shard lacked its copy: {copies}"
    deployment.require_whole(3)
    kubelet.losing_volumes, kubelet.on_deletion = set(), lambda: None


def new_pods_found_nothing_while_the_members_have_no_address(deployment: Deployment) -> None:
    def all_miss_a_member() -> bool:
        states = deployment.states().values()
        assert not any(each["cluster_id"] for each in states), "the new pods bootstrapped a second cluster"
        return sum(".shoal-nodes" in each["cluster_founding_obstacle"] for each in states) == 6

    deployment.kubelet.pending = set(deployment.addresses())
    deployment.plane.kubectl("delete", "pods", "--all", "--wait=false")
    _wait_for_pods(deployment, 0)
    _scale(deployment, 12)
    deployment.wait_until(all_miss_a_member, "the new pods wait for a member")
    _scale(deployment, 8)
    _wait_for_pods(deployment, 2)
    deployment.kubelet.pending = set()
    deployment.require_whole(3, spares=2)


def an_apply_does_not_undo_that_scale(deployment: Deployment) -> None:
    ask(deployment.addresses()["shoal-0"], 6379, ("CONFIG", "SET", "cluster-layout", "4 1"))
    with pytest.raises(RefusedError, match=r"conflict.*\.spec\.replicas"):
        deployment.plane.kubectl("apply", "--server-side", "-k", deployment.overlay)
    _edit(deployment.overlay, "/spec/replicas, value: 6", "/spec/replicas, value: 8")
    deployment.plane.kubectl("apply", "--server-side", "-k", deployment.overlay)
    deployment.require_whole(4)


def a_shard_that_a_client_side_apply_stopped_returns(deployment: Deployment) -> None:
    _edit(deployment.overlay, "/spec/replicas, value: 8", "/spec/replicas, value: 6")
    deployment.plane.kubectl("apply", "-k", deployment.overlay)
    _wait_for_pods(deployment, 6)
    _scale(deployment, 8)
    deployment.require_whole(4)


def the_budget_allows_one_eviction_at_a_time(deployment: Deployment) -> None:
    primary, other, *_ = (name for name, state in deployment.states().items() if state["role"] == "master")
    deployment.kubelet.pending = {primary}
    deployment.wait_for_budget(1)
    deployment.evict(primary)
    _wait_for_pods(deployment, 7)
    with pytest.raises(RefusedError, match="disruption budget"):
        deployment.evict(other)
    deployment.kubelet.pending = set()
    deployment.wait_for_budget(1)
    assert deployment.count_copies() == 4, "the budget allows an eviction while a shard lacks its copy"
    deployment.require_whole(4)


def only_the_check_guards_an_update_while_a_pod_is_down(deployment: Deployment) -> None:
    """The manual warns of this. It can stop doing so once Kubernetes waits here."""
    deployment.wait_until(lambda: _passes_check(deployment), "the check passes")
    deployment.kubelet.pending = {"shoal-1"}
    deployment.wait_for_budget(1)
    deployment.evict("shoal-1")
    _wait_for_pods(deployment, 7)
    assert not _passes_check(deployment)
    deletions = []
    deployment.kubelet.on_deletion = lambda: deletions.append(True)
    deployment.plane.kubectl("rollout", "restart", "statefulset/shoal")
    deployment.wait_until(lambda: deletions, "the update stops a second pod")


TRIALS = (
    the_last_release_founds_a_cluster,
    a_rollout_waits_for_each_copy,
    new_pods_found_nothing_while_the_members_have_no_address,
    an_apply_does_not_undo_that_scale,
    a_shard_that_a_client_side_apply_stopped_returns,
    the_budget_allows_one_eviction_at_a_time,
    only_the_check_guards_an_update_while_a_pod_is_down,
)
