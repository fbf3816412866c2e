"""What both `shoal up` and `shoal status` say about a local node."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from shoal.cli.console.output import Json
from shoal.cli.local.certificates import client_files
from shoal.cli.local.client_settings import plain_url
from shoal.cli.local.directives import effective_values
from shoal.cli.local.ports import metrics_port, plain_port, url_port
from shoal.cli.local.state import LocalCluster, node_directory
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client
from shoal.cli.topology.databases import FIRST_DATABASE
from shoal.cli.topology.discovery import expect_text
from shoal.cli.topology.info_fields import parse_info


async def read_info(link: Client) -> dict[str, str]:
    return parse_info(expect_text(await link.call("INFO")))


def role_of(info: Mapping[str, str]) -> str:
    return "replica" if info.get("role") == "slave" else "primary"


def configured_values(directory: Path, cluster: LocalCluster) -> dict[str, str]:
    """The directives with which the first node starts."""
    node_dir = node_directory(directory, cluster.ports[0])
    return effective_values(node_dir, cluster.directives, cluster.include_folder)


def url_of(directory: Path, cluster: LocalCluster) -> str | None:
    """The URL that `shoal up` prints for a plain port. It comes from the files, so no node must answer."""
    if (port := url_port(cluster, cluster.directives)) is None:
        return None
    values = configured_values(directory, cluster)
    databases = values.get("cluster-databases", "16" if cluster.plain_port else "1")
    names_0 = databases == "1" or cluster.has_url_of_database_0
    return plain_url(
        Address(cluster.host, port),
        0 if names_0 else FIRST_DATABASE,
        has_password=bool(values.get("requirepass")),
        tls_files=client_files(directory) if cluster.tls else {},
    )


def describe_standalone(cluster: LocalCluster, info: Mapping[str, str]) -> dict[str, Json]:
    """Describe a standalone server for `--json`. `shoal up` records it as a cluster of one node."""
    (address,) = cluster.addresses
    return {
        "address": str(address),
        "role": role_of(info),
        "pid": cluster.process_of(address.port).pid,
        **describe_extra_ports(cluster, address.port),
    }


def describe_extra_ports(cluster: LocalCluster, port: int) -> dict[str, Json]:
    """Return a node's ports for metrics and for clients without cluster support, if it has them."""
    ports = {
        "metrics_port": metrics_port(cluster, cluster.directives, port),
        "plain_port": plain_port(cluster, port),
    }
    return {name: number for name, number in ports.items() if number}
