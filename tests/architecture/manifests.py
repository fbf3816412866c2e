"""Reads the configurations and Kubernetes manifests under deploy/."""

from __future__ import annotations

from shoal.node.server.config.config import Config
from shoal.node.server.config.config_file import ConfigReader, ConfigText, check_combinations
from tests.processes.pods import container_of


def config_from(text: str) -> Config:
    config = Config()
    ConfigReader(config, lambda _: []).read(ConfigText("test", text))
    check_combinations(config)
    return config


def plain_port_behind(objects: dict, service: str) -> int:
    """The port of the pods to which a service leads clients of port 6379. The policy must admit them."""
    nodes, own = objects["StatefulSet", "shoal"], objects["Service", service]["spec"]
    assert own["selector"] == nodes["spec"]["template"]["metadata"]["labels"]
    (target,) = (port["targetPort"] for port in own["ports"] if port["port"] == 6379)
    (number,) = (port["containerPort"] for port in container_of(nodes)["ports"] if port["name"] == target)
    assert {"port": number} in objects["NetworkPolicy", "shoal"]["spec"]["ingress"][0]["ports"]
    return number
