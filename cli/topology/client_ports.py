"""Find a node's `port` or `tls-port` from its plain port, a proxy that poses as a standalone server.

INFO there still has the listeners and the run id of one node, but not its host. A tunnel or a load balancer
may also stand in between. So an address counts only if its cluster has the node with that run id.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import partial

from shoal.cli.console.output import text_of
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.addresses import Address, parse_address
from shoal.cli.network.client import Client, Credentials, connected
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import Cluster, open_cluster
from shoal.cli.topology.info import parse_info_reply
from shoal.cli.topology.plain_ports import has_cluster_directive
from shoal.cli.topology.standalone import StandaloneNode


async def client_port_address(address: Address, credentials: Credentials) -> Address:
    """Translate the address of a plain port to a client port of the same cluster.

    Any other address is returned unchanged, even one that fails: the command then explains that.
    """
    try:
        async with connected(address, credentials) as link:
            info = await _read_info(link, "server")
            if not await _is_plain_port(link, info):
                return address
            candidates = await _candidates(link, info, "tcp" if credentials.tls is None else "tls")
    except CliError as problem:
        if isinstance(problem, ReplyError) and problem.code == "CLUSTERDOWN":
            raise CliError(
                f"the shard behind the plain port {address} is down; give a node's client port"
            ) from problem
        return address
    failures: list[str] = []
    first_of = partial(_first_leading_to, info.get("run_id", ""), credentials, failures)
    if found := await first_of(candidates) or await first_of(await _replicas(address, credentials)):
        return found
    raise CliError(
        f"{address} is the plain port of a cluster, and this command must also reach its client ports",
        [*failures, "Give a node's client port, or run this where the nodes are. shoal cli needs neither."],
    )


async def has_process(cluster: Cluster, run_id: str) -> bool:
    """Whether one of the nodes that answer has this run id."""
    infos = await for_each(cluster.view.nodes, lambda node: _read_info(cluster.connection(node.id), "server"))
    return any(info.get("run_id") == run_id for info in infos)


async def _first_leading_to(
    run_id: str, credentials: Credentials, failures: list[str], candidates: list[Address]
) -> Address | None:
    for candidate in candidates:
        try:
            if await _leads_to(candidate, credentials, run_id):
                return candidate
            failures.append(f"{candidate} does not lead to the same cluster")
        except CliError as failure:
            failures.append(str(failure))
    return None


async def _leads_to(address: Address, credentials: Credentials, run_id: str) -> bool:
    """Whether the address belongs to a cluster that has the node with this run ID."""
    async with connected(address, credentials) as link:
        info = await _read_info(link, "server")
    if _mode(info) != "cluster":
        return False
    if info.get("run_id") == run_id:  # then a node that hangs costs no time
        return True
    async with open_cluster(address, credentials) as cluster:
        return await has_process(cluster, run_id)


def _mode(info: Mapping[str, str]) -> str | None:
    """Valkey has renamed the field, and so does a node that emulates it."""
    return info.get("redis_mode") or info.get("server_mode")


async def _is_plain_port(link: Client, info: Mapping[str, str]) -> bool:
    """Whether the connection is to a cluster's proxy.

    The ports tell without CONFIG GET, unless INFO is that of a primary which has no plain port itself.
    """
    if "shoal_version" not in info or _mode(info) != "standalone":
        return False
    ports = _client_ports(info).values()
    return (bool(ports) and info.get("tcp_port") not in ports) or await has_cluster_directive(link)


async def _candidates(link: Client, info: Mapping[str, str], listener: str) -> list[Address]:
    """Return the node's client port on the host that we dialed, and on the proxy node's own address."""
    (client,) = await link.call_many([("CLIENT", "INFO")])
    own = _fields(text_of(client), " ").get("laddr", "") if isinstance(client, bytes) else ""
    found = []
    for host in (link.address.host, own.rpartition(":")[0]):
        with suppress(ValueError):
            found.append(parse_address(f"{host}:{_client_ports(info).get(listener)}"))
    return list(dict.fromkeys(found))


async def _replicas(address: Address, credentials: Credentials) -> list[Address]:
    """List the replicas in a proxy's INFO, which in Shoal 0.3 is that of the proxy node's primary.

    Try this last, because it waits for a primary.
    """
    with suppress(CliError):
        async with connected(address, credentials) as link:
            node = StandaloneNode(address, await _read_info(link, "replication"))
            return [replica.address for replica in node.replicas]
    return []


def _client_ports(info: Mapping[str, str]) -> dict[str, str]:
    listeners = [_fields(line, ",") for name, line in info.items() if name.startswith("listener")]
    return {each.get("name", ""): each["port"] for each in listeners if "port" in each}


def _fields(text: str, separator: str) -> dict[str, str]:
    return dict(field.partition("=")[::2] for field in text.split(separator))


async def _read_info(link: Client, section: str) -> dict[str, str]:
    (reply,) = await link.call_many([("INFO", section)])
    if isinstance(reply, ReplyError) and reply.code == "CLUSTERDOWN":  # only a plain port says so to INFO
        raise reply
    return parse_info_reply(reply)
