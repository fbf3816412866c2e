"""Risks in the settings of the nodes. Only `shoal why` looks for them, because it reads the settings once."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AsyncExitStack, suppress
from ipaddress import ip_address

from shoal.cli.diagnosis.finding import Finding
from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client, Credentials, connected
from shoal.cli.observe.survey import Survey
from shoal.cli.observe.wording import listing
from shoal.cli.settings.differences import Comparison, compare
from shoal.cli.settings.eviction import ADVICE, eviction_risks
from shoal.cli.tasks import for_each
from shoal.cli.topology.views import LiveNode

_ALL_ADDRESSES = {b"*", b"0.0.0.0", b"::*", b"::"}


async def examine_settings(survey: Survey, credentials: Credentials) -> list[Finding]:
    links: dict[str, Client] = {}
    async with AsyncExitStack() as stack:

        async def open_link(node: LiveNode) -> None:
            with suppress(CliError):
                links[node.id] = await stack.enter_async_context(connected(node.address, credentials))

        await for_each(survey.topology.nodes, open_link)
        comparison = await compare([node for node in survey.topology.nodes if node.id in links], links)
    return [
        *differing_nodes(comparison),
        *evicting_nodes(comparison),
        *(loopback_addresses(comparison) if survey.is_cluster else ()),
    ]


def evicting_nodes(comparison: Comparison) -> Iterator[Finding]:
    for risk in eviction_risks(comparison):
        yield Finding("shared-eviction", risk.summary, [risk.reason], ADVICE, [risk.node.id], is_warning=True)


def differing_nodes(comparison: Comparison) -> Iterator[Finding]:
    for each in comparison.differences():
        nodes = [node.id for variant in each.variants for node in variant.nodes]
        evidence = [f"It is {variant}" for variant in each.variants]
        yield Finding(f"different-{each.kind}", each.summary, evidence, each.advice, nodes, is_warning=True)


def loopback_addresses(comparison: Comparison) -> Iterator[Finding]:
    def misleads(node: LiveNode) -> bool:
        settings = comparison.settings[node.id]
        bound = {address.removeprefix(b"-") for address in settings.value("bind").split()}
        announces_ip = settings.value("cluster-preferred-endpoint-type") in (b"ip", b"")
        return announces_ip and _is_loopback(node.line.host) and not bound.isdisjoint(_ALL_ADDRESSES)

    if nodes := list(filter(misleads, comparison.nodes)):
        announced = listing(Address(node.line.host, node.line.port) for node in nodes)
        yield Finding(
            "loopback-address",
            "Nodes listen on all addresses, but announce a loopback address.",
            [f"Clients on other machines are sent to {announced}"],
            "Set cluster-announce-ip to an address that clients can reach. If all clients are on this "
            "machine, set bind to 127.0.0.1.",
            [node.id for node in nodes],
            is_warning=True,
        )


def _is_loopback(host: str) -> bool:
    with suppress(ValueError):
        return ip_address(host).is_loopback
    return False
