"""Read a standalone server, which is not in cluster mode, from its INFO.

Commands that work on both kinds of server see it as a cluster whose one primary owns every slot.

A node's plain port only poses as such a server, and `client_port_address` finds the `port` or `tls-port`
behind it. INFO there still has the listeners and the run id of one node, but not its host. A tunnel or a load
balancer may also stand in between. So an address counts only if its cluster has the node with that run id.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from shoal.cli.console.output import text_of
from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.network.addresses import Address, parse_address
from shoal.cli.network.client import Client, Credentials, connect, connected
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import (
    Cluster,
    has_cluster_directive,
    open_cluster,
    parse_info_reply,
    refuse_plain_port,
)
from shoal.cli.topology.info_fields import keys_by_database
from shoal.cli.topology.views import LiveNode, NodeEntry, Topology, Unreachable
from shoal.cluster.slots import SLOT_COUNT


class ListedReplica(NamedTuple):
    """A replica as its primary lists it. `state` is `online` once it has its copy."""

    address: Address
    state: str


@dataclass(frozen=True, slots=True)
class StandaloneNode:
    address: Address
    info: Mapping[str, str]

    @property
    def primary(self) -> Address | None:
        """The node that it replicates, if it is a replica."""
        if self.info.get("role") != "slave":
            return None
        return Address(self.info.get("master_host", ""), _port(self.info.get("master_port", "")))

    @property
    def replicas(self) -> list[ListedReplica]:
        """The replicas in INFO, without clients that only download a snapshot and so have no port."""
        lines = (line for name, line in self.info.items() if name.removeprefix("slave").isdecimal())
        listed = [dict(field.partition("=")[::2] for field in line.split(",")) for line in lines]
        return [
            ListedReplica(Address(fields.get("ip", ""), port), fields.get("state", ""))
            for fields in listed
            if (port := _port(fields.get("port", "")))
        ]

    @property
    def keys(self) -> dict[int, int]:
        """The number of keys in each database that has any."""
        return keys_by_database(self.info)

    def as_live_node(self) -> LiveNode:
        entry = standalone_entry(self.address, self.primary)
        return LiveNode(entry, self.address, sum(self.keys.values()), (entry,))


async def read_standalone(link: Client) -> StandaloneNode | None:
    """Read a standalone server's INFO. Returns None in cluster mode, or if INFO is refused."""
    (reply,) = await link.call_many([("INFO",)])
    info = parse_info_reply(reply)
    if not info or await is_in_cluster_mode(link, info):
        return None
    if "shoal_version" in info:
        await refuse_plain_port(link)
    return StandaloneNode(link.address, info)


async def is_in_cluster_mode(link: Client, info: Mapping[str, str]) -> bool | None:
    """Whether a server is a node of a cluster, or None if it does not tell. INFO may lack any field."""
    if "cluster_enabled" in info:
        return info["cluster_enabled"] != "0"
    if mode := info.get("redis_mode") or info.get("server_mode"):
        return mode == "cluster"
    (nodes,) = await link.call_many([("CLUSTER", "NODES")])
    if not isinstance(nodes, ReplyError):
        return True
    if info or nodes.code == "ERR":
        return False
    (count,) = await link.call_many([("EXISTS", "{a}", "{b}")])  # a cluster refuses keys of two slots
    return False if isinstance(count, int) else None


class StandaloneGroup(Cluster):
    """A standalone server and, on request, its replicas. Never its primary: nobody named that."""

    def __init__(self, node: StandaloneNode, credentials: Credentials, *, with_replicas: bool) -> None:
        super().__init__(node.address, credentials)
        self.node = node
        self._with_replicas = with_replicas

    async def load(self) -> Topology:
        self.node = await self._read(self.seed)
        answers = await for_each(self.node.replicas if self._with_replicas else [], self._read_replica)
        self.view = Topology(
            self.seed,
            (self.node.as_live_node(), *(answer for answer in answers if isinstance(answer, LiveNode))),
            tuple(answer for answer in answers if isinstance(answer, Unreachable)),
        )
        return self.view

    async def select(self, database: int) -> None:
        await self.connection(str(self.seed)).select(database)

    async def has_database(self, database: int) -> bool:
        """Whether SELECT accepts the database. Many hosted servers would refuse CONFIG GET."""
        try:
            await self.select(database)
        except ReplyError:
            return False
        await self.select(0)
        return True

    async def _read(self, address: Address) -> StandaloneNode:
        if str(address) in self._connections and not self.connection(str(address)).is_usable:
            await self._drop(str(address))
        if str(address) not in self._connections:
            self._connections[str(address)] = await connect(address, self.credentials)
        if (node := await read_standalone(self.connection(str(address)))) is None:
            raise ConnectionLostError(f"{address} does not answer INFO as a standalone server")
        return node

    async def _read_replica(self, listed: ListedReplica) -> LiveNode | Unreachable:
        """Read a listed replica, and verify its replication ID.

        Behind NAT or a tunnel, the listed address may be that of another server.
        """
        try:
            node = await self._read(listed.address)
            if node.primary and node.info.get("master_replid") == self.node.info.get("master_replid"):
                return node.as_live_node()
            reason = f"the server at this address has no copy of {self.seed}"
        except (ConnectionLostError, ReplyError) as failure:
            reason = str(failure)
        return Unreachable(standalone_entry(listed.address, self.seed), reason, listed.address)


class SingleConnection(Cluster):
    """Whatever server is behind an open connection, seen as the owner of all keys. It never reconnects."""

    def __init__(self, link: Client) -> None:
        super().__init__(link.address, Credentials())
        entry = standalone_entry(link.address, None)
        self._connections[entry.id] = link
        self.view = Topology(link.address, (LiveNode(entry, link.address, 0, (entry,)),))

    @property
    def link(self) -> Client:
        return self._connections[str(self.seed)]

    async def load(self) -> Topology:
        return self.view

    async def select(self, database: int) -> None:
        await self.link.select(database)


async def find_standalone(address: Address, credentials: Credentials) -> StandaloneNode | None:
    async with connected(address, credentials) as link:
        return await read_standalone(link)


@asynccontextmanager
async def open_any(
    seed: Address, credentials: Credentials, *, with_replicas: bool = False
) -> AsyncIterator[Cluster]:
    """Like `open_cluster`, but a standalone server gives a `StandaloneGroup`."""
    if (node := await find_standalone(seed, credentials)) is None:
        async with open_cluster(seed, credentials) as cluster:
            yield cluster
    else:
        async with aclosing(StandaloneGroup(node, credentials, with_replicas=with_replicas)) as group:
            await group.load()
            yield group


def standalone_entry(address: Address, primary: Address | None) -> NodeEntry:
    """Describe a standalone server as a line of CLUSTER NODES.

    A standalone server has no lasting id, so its address serves as one.
    """
    return NodeEntry(
        id=str(address),
        host=address.host,
        port=address.port,
        bus_port=0,
        flags=frozenset({"myself", "slave" if primary else "master"}),
        primary_id=str(primary) if primary else None,
        config_epoch=0,
        connected=True,
        ranges=() if primary else ((0, SLOT_COUNT - 1),),
    )


def _port(text: str) -> int:
    return int(text) if text.isascii() and text.isdigit() and len(text) <= 5 and int(text) < 1 << 16 else 0


# --- from a plain port to a client port -----------------------------------------------------------------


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
    """List the replicas in a proxy's INFO.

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
