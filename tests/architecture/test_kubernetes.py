"""The parts of deploy/kubernetes that only Kubernetes runs: checked against its schemas and each other."""

from __future__ import annotations

import kubernetes_validate
import pytest
import yaml

from tests.processes.pods import MANIFESTS, SELF_MANAGING, container_of, overlay_resources, resources

RESOURCES = resources()
NODES = RESOURCES["StatefulSet", "shoal"]


def spec(kind: str, name: str = "shoal") -> dict:
    return RESOURCES[kind, name]["spec"]


@pytest.mark.parametrize("version", ["1.28", "1.33"])
def test_every_object_matches_its_schema(version: str) -> None:
    for resource in (*RESOURCES.values(), *overlay_resources(SELF_MANAGING).values()):
        kubernetes_validate.validate(resource, version, strict=True)


def test_the_schemas_catch_a_misspelt_field() -> None:
    misspelt = resources()["StatefulSet", "shoal"]
    container_of(misspelt)["readinesProbe"] = {}
    with pytest.raises(kubernetes_validate.ValidationError):
        kubernetes_validate.validate(misspelt, "1.33", strict=True)


def test_every_selector_matches_the_pods() -> None:
    selectors = [
        spec("StatefulSet")["selector"]["matchLabels"],
        spec("PodDisruptionBudget")["selector"]["matchLabels"],
        spec("NetworkPolicy")["podSelector"]["matchLabels"],
        spec("NetworkPolicy")["ingress"][1]["from"][0]["podSelector"]["matchLabels"],
        spec("Service")["selector"],
        spec("Service", "shoal-nodes")["selector"],
    ]
    assert all(selector == NODES["spec"]["template"]["metadata"]["labels"] for selector in selectors)


def test_pods_can_reach_each_other_before_they_are_ready() -> None:
    headless = spec("Service", NODES["spec"]["serviceName"])
    assert (headless["clusterIP"], headless["publishNotReadyAddresses"]) == ("None", True)
    assert NODES["spec"]["podManagementPolicy"] == "Parallel"
    ports = {port["name"]: port["containerPort"] for port in container_of(NODES)["ports"]}
    assert {port["targetPort"]: port["port"] for port in headless["ports"]} == ports
    allowed = {port["port"] for rule in spec("NetworkPolicy")["ingress"] for port in rule["ports"]}
    assert allowed == set(ports.values())


def test_the_kustomization_uses_every_file() -> None:
    kustomization = yaml.safe_load((MANIFESTS / "kustomization.yaml").read_text())
    used = {*kustomization["resources"], *kustomization["configMapGenerator"][0]["files"]}
    assert {path.name for path in MANIFESTS.iterdir()} == {*used, "kustomization.yaml", "README.md"}
