"""Risks in the settings of the nodes. They are not among the rules, because a poll reads no settings."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, suppress

from shoal.cli.console.output import text_of
from shoal.cli.diagnosis.finding import Finding
from shoal.cli.errors import CliError
from shoal.cli.network.addresses import is_loopback, is_wildcard
from shoal.cli.network.client import Client, Credentials, connected
from shoal.cli.observe.cluster_poll import ClusterPoll
from shoal.cli.observe.wording import listing
from shoal.cli.settings.differences import Comparison, compare
from shoal.cli.settings.eviction import ADVICE, eviction_risks
from shoal.cli.settings.reading import Settings
from shoal.cli.tasks import for_each
from shoal.cli.topology.peers import read_peer_addresses
from shoal.cli.topology.views import LiveNode

_ALL_ADDRESSES = {b"*", b"0.0.0.0", b"::*", b"::"}


async def examine_settings(poll: ClusterPoll, credentials: Credentials) -> list[Finding]:
    """Read the settings of all nodes, and return warnings about differences and risky values."""
    links: dict[str, Client] = {}
    async with AsyncExitStack() as stack:

        async def open_link(node: LiveNode) -> None:
            with suppress(CliError):
                links[node.id] = await stack.enter_async_context(connected(node.address, credentials))

        await for_each(poll.topology.nodes, open_link)
        comparison = await compare([node for node in poll.topology.nodes if node.id in links], links)
        on_loopback = announcing_loopback(comparison) if poll.is_cluster else []
        misleading = await _without_client_address(on_loopback, links)
    return [
        *differing_nodes(comparison),
        *evicting_nodes(comparison),
        *loopback_addresses(misleading),
        *(wildcard_addresses(comparison.nodes, comparison.settings) if poll.is_cluster else ()),
    ]


def evicting_nodes(comparison: Comparison) -> Iterator[Finding]:
    for risk in eviction_risks(comparison):
        yield Finding("shared-eviction", risk.summary, [risk.reason], ADVICE, [risk.node.id], is_warning=True)


def differing_nodes(comparison: Comparison) -> Iterator[Finding]:
    for each in comparison.differences():
        nodes = [node.id for variant in each.variants for node in variant.nodes]
        evidence = [f"It is {variant}" for variant in each.variants]
        yield Finding(f"different-{each.kind}", each.summary, evidence, each.advice, nodes, is_warning=True)


def announcing_loopback(comparison: Comparison) -> list[LiveNode]:
    """Find the nodes that listen on all addresses, but send clients to a loopback address."""

    def misleads(node: LiveNode) -> bool:
        settings = comparison.settings[node.id]
        bound = {address.removeprefix(b"-") for address in settings.value("bind").split()}
        announces_ip = settings.value("cluster-preferred-endpoint-type") in (b"ip", b"")
        return announces_ip and is_loopback(node.entry.host) and not bound.isdisjoint(_ALL_ADDRESSES)

    return list(filter(misleads, comparison.nodes))


async def _without_client_address(nodes: Sequence[LiveNode], links: Mapping[str, Client]) -> list[LiveNode]:
    """Leave out the nodes with a separate address for clients, which is on loopback on purpose."""
    try:
        peers = await read_peer_addresses(links[node.id] for node in nodes)
    except CliError:
        return []
    return [node for node in nodes if not peers[node.address].is_hidden]


def loopback_addresses(nodes: Sequence[LiveNode]) -> Iterator[Finding]:
    if nodes:
        announced = listing(node.entry.address for node in nodes)
        yield Finding(
            "loopback-address",
            "Nodes listen on all addresses, but announce a loopback address.",
            [f"Clients on other machines are sent to {announced}"],
            "Set cluster-announce-ip to an address that clients can reach. If all clients are on this "
            "machine, set bind to 127.0.0.1.",
            [node.id for node in nodes],
            is_warning=True,
        )


def wildcard_addresses(nodes: Sequence[LiveNode], settings: Mapping[str, Settings]) -> Iterator[Finding]:
    """Warn of the nodes that redirect clients to 0.0.0.0 or ::. `settings` is keyed by node ID."""
    if affected := [node for node in nodes if _redirects_to_wildcard(node, settings[node.id])]:
        yield Finding(
            "wildcard-address",
            "Nodes announce a wildcard address, which other machines and containers cannot reach.",
            [f"Clients get it from {listing(node.address for node in affected)}"],
            "Put the machine's address in its place: in SHOAL_HOST with Compose, or else in "
            "cluster-announce-client-ipv4 or cluster-announce-ip. If all clients support it, "
            "SHOAL_ENDPOINT=unknown-endpoint (cluster-preferred-endpoint-type) works too.",
            [node.id for node in affected],
            is_warning=True,
        )


def _redirects_to_wildcard(node: LiveNode, settings: Settings) -> bool:
    """Judge by the directives too, because only an external port may list the client addresses."""
    client_ips = [text_of(settings.value(f"cluster-announce-client-ipv{version}")) for version in (4, 6)]
    match settings.value("cluster-preferred-endpoint-type"):
        case b"ip":
            return any(map(is_wildcard, (node.entry.host, *client_ips)))
        case b"hostname" if settings.value("cluster-external-port") not in (b"", b"0"):
            return any(map(is_wildcard, client_ips))
    return False
