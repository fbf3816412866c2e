"""Connect to the sides of an import, a restore or a comparison, whatever kind of server they are."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import replace

from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import CALL_TIMEOUT, Client, Credentials, connect, connected
from shoal.cli.topology.discovery import Cluster, open_cluster, parse_info_reply
from shoal.cli.topology.standalone import SingleConnection, client_port_address, is_in_cluster_mode, open_any
from shoal.cli.topology.views import Topology
from shoal.cli.transfer.retries import Backoff, is_rejection, raise_outage
from shoal.support.error_texts import KnownError


class StandaloneSource(SingleConnection):
    """A server without cluster mode that is read. It may be lost for a while, but must keep its data.

    A server that has restarted, or has copied another primary, may have older values or none.
    """

    def __init__(self, link: Client, credentials: Credentials) -> None:
        super().__init__(link)
        self.credentials = credentials
        self._info: Mapping[str, str] = {}

    async def load(self) -> Topology:
        """Reconnect if necessary. Raises CliError if the server may have other data than last time."""
        if not self.link.is_usable:
            await self.link.aclose()
            self._connections[str(self.seed)] = await connect(self.seed, self.credentials)
        info = await read_identity(self.link)
        if change := _describe_change(self._info, info):
            raise CliError(
                f"{self.credentials.name(self.seed)} {change}, so it may have other data than before"
            )
        self._info = {**self._info, **info}
        return self.view


async def read_identity(node: Client) -> dict[str, str]:
    """Return as much of INFO's sections on the server and its replication as a node offers."""
    replies = await node.call_many([("INFO", "server"), ("INFO", "replication")])
    raise_outage(*replies)
    if all(isinstance(reply, ReplyError) and reply.code != "NOPERM" for reply in replies):
        replies = await node.call_many([("INFO",)])  # it may know no sections
    return {name: value for reply in replies for name, value in parse_info_reply(reply).items()}


def describe_stale_replica(address: Address, info: Mapping[str, str]) -> str:
    """Return a sentence if a server's INFO shows a replica without a link to its primary."""
    if info.get("master_link_status") != "down":
        return ""
    return f"{address} is a replica out of sync, so its keys may be outdated or incomplete."


def _describe_change(old: Mapping[str, str], new: Mapping[str, str]) -> str:
    """Say how a server's INFO shows that its history has not simply continued, if it does."""

    def differs(name: str) -> bool:
        return name in old and name in new and old[name] != new[name]

    if differs("run_id"):
        return "has restarted or been replaced"
    if not differs("master_replid") or new.get("master_replid2") == old["master_replid"]:
        return ""
    # A primary takes a new ID when it gets its first replica, or loses its last. It then has no second ID.
    has_stayed_primary = old.get("role") == new.get("role") == "master" and not new.get(
        "master_replid2", ""
    ).strip("0")
    return "" if has_stayed_primary else "has begun to follow another history"


@asynccontextmanager
async def open_source(address: Address, credentials: Credentials, timeout_ms: int) -> AsyncIterator[Cluster]:
    """Connect to a cluster or to one server, to read its keys."""
    await _wait_until_serving(address, credentials, timeout_ms)
    address = await client_port_address(address, credentials)
    async with aclosing(StandaloneSource(await connect(address, credentials), credentials)) as server:
        (info,) = await server.link.call_many([("INFO",)])
        is_cluster = await is_in_cluster_mode(server.link, parse_info_reply(info))
        if is_cluster is None:
            raise ReplyError(f"{info!s:.200} (on {credentials.name(address)})")
        if not is_cluster:
            yield server
            return
    async with open_cluster(address, credentials) as cluster:
        for lost in cluster.view.lost_primaries:
            if is_rejection(lost.reason):
                raise CliError(f"the primary {lost} refuses this tool: {lost.reason}")
        yield cluster


@asynccontextmanager
async def open_target(address: Address, credentials: Credentials, timeout_ms: int) -> AsyncIterator[Cluster]:
    """Connect to a cluster or to one server, to write keys."""
    await _wait_until_serving(address, credentials, timeout_ms)
    async with open_any(address, credentials) as cluster:
        yield cluster


async def _wait_until_serving(address: Address, credentials: Credentials, timeout_ms: int) -> None:
    """Wait while a server says that it is busy or loading. If none answers at first, the address is wrong."""
    backoff = Backoff(credentials.side or str(address), CALL_TIMEOUT + timeout_ms / 1000)
    has_answered = False
    while True:
        try:
            await _refuse_tls_port(address, credentials)
            async with connected(address, credentials) as link:
                (reply,) = await link.call_many([("PING",)])
            if not (isinstance(reply, ReplyError) and reply.code in ("BUSY", "LOADING")):
                return
            failure: CliError = reply
        except ReplyError as error:
            failure = error
        except ConnectionLostError as error:
            if not (has_answered or KnownError.TOO_MANY_CLIENTS.matches(error)):
                raise
            failure = error
        has_answered = True
        await backoff.wait(failure)


async def _refuse_tls_port(address: Address, credentials: Credentials) -> None:
    """Raise ConnectionLostError if the port expects TLS, before a password travels there in plain text.

    With two sides, it is easy to give the TLS options for only one.
    """
    if credentials.password is not None and credentials.tls is None:
        with suppress(ReplyError):
            async with connected(address, replace(credentials, password=None)):
                pass
