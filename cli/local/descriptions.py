"""What both `shoal up` and `shoal status` say about a local node."""

from __future__ import annotations

from collections.abc import Mapping

from shoal.cli.console.output import Json
from shoal.cli.local.ports import metrics_port, plain_port
from shoal.cli.local.state import LocalCluster
from shoal.cli.network.client import Client
from shoal.cli.topology.discovery import expect_text
from shoal.cli.topology.info_fields import parse_info


async def read_info(link: Client) -> dict[str, str]:
    return parse_info(expect_text(await link.call("INFO")))


def role_of(info: Mapping[str, str]) -> str:
    return "replica" if info.get("role") == "slave" else "primary"


def describe_standalone(cluster: LocalCluster, info: Mapping[str, str]) -> dict[str, Json]:
    (address,) = cluster.addresses
    return {
        "address": str(address),
        "role": role_of(info),
        "pid": cluster.process_of(address.port).pid,
        **describe_extra_ports(cluster, address.port),
    }


def describe_extra_ports(cluster: LocalCluster, port: int) -> dict[str, Json]:
    ports = {
        "metrics_port": metrics_port(cluster, cluster.directives, port),
        "plain_port": plain_port(cluster, port),
    }
    return {name: number for name, number in ports.items() if number}
