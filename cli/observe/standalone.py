"""Finds the primary and the replicas of a standalone server, from INFO replication. No I/O.

A standalone server has no id, so its address stands for it. A node that dies vanishes from the INFO of
its primary, so the nodes are remembered.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cli.observe.cluster_poll import Member
from shoal.cli.observe.node_report import NodeReport
from shoal.cli.topology.standalone import StandaloneNode, standalone_entry
from shoal.cluster.state.changes import recovered
from shoal.cluster.state.history import Kind, Note

FORGET_SECONDS = 600


def standalone_notes(before: Member, after: Member) -> Iterator[Note]:
    """What has changed for a standalone server from one round to the next."""
    node = after.id
    primary = after.entry.primary_id
    if before.report is not None and after.report is None:
        yield Note(Kind.FAIL, node, f"{node} stopped answering")
    elif before.failure is not None and after.report is not None:
        yield recovered(node)
    if before.entry.primary_id != primary:
        yield Note(Kind.ROLE, node, f"{node} became a {f'replica of {primary}' if primary else 'primary'}")
    if primary and before.report and after.report:
        match before.report.is_link_down, after.report.is_link_down:
            case False, True:
                yield Note(Kind.REPLICATION, node, f"{node} has no link to its primary")
            case True, False:
                yield Note(Kind.RECOVERED, node, f"{node} is in sync with its primary")


class StandaloneNodes:
    def __init__(self, seed: Address) -> None:
        self._seed = seed
        self._entries = {seed: standalone_entry(seed, None)}
        self._named_at: dict[Address, float] = {}
        """When each node last answered, or was named by one that did."""
        self._run_ids: dict[Address, str] = {}
        """Addresses with the same run id, such as localhost and 127.0.0.1, are one node. The first counts."""

    def members(self, results: Mapping[Address, NodeReport | CliError | None], now: float) -> list[Member]:
        """Update the known primary and replicas from the latest reports, and return them."""
        reports = {
            address: result
            for address, result in results.items()
            if isinstance(result, NodeReport) and self._belongs(address, result)
        }
        self._run_ids |= {
            address: each.fields.get("run_id", str(address)) for address, each in reports.items()
        }
        linked = set()
        for address, report in reports.items():
            if self._canonical_address(address) == address:
                linked |= self._learn(address, report, now)
        self._forget(now)
        members = []
        for address, entry in self._entries.items():
            member = Member(entry, address, reports.get(address))
            result = results.get(address)
            member.is_linked = address in linked
            if member.report is None:
                member.failure = (
                    CliError("an unrelated server answers") if isinstance(result, NodeReport) else result
                )
            members.append(member)
        return members

    def _belongs(self, address: Address, report: NodeReport) -> bool:
        """Whether the server that has answered is part of this replication group.

        Behind NAT or a tunnel, another server may answer at the address of a replica.
        """
        if report.is_cluster or address not in self._entries:
            return False
        return address in self._run_ids or self._entries[address].is_primary or not report.node.is_primary

    def _learn(self, address: Address, report: NodeReport, now: float) -> set[Address]:
        """Record a node and those that it names. Returns those to which it has a working link."""
        node = StandaloneNode(address, report.fields)
        primary = self._canonical_address(node.primary) if node.primary else None
        self._entries[address] = standalone_entry(address, primary)
        links = {
            self._canonical_address(replica.address): replica.state == "online" for replica in node.replicas
        }
        if primary:
            links[primary] = not report.is_link_down
        for other in links:
            self._entries.setdefault(other, standalone_entry(other, None if other == primary else address))
        self._named_at |= dict.fromkeys((address, *links), now)
        return {other for other, is_up in links.items() if is_up}

    def _canonical_address(self, address: Address) -> Address:
        run_id = self._run_ids.get(address)
        return next((first for first, each in self._run_ids.items() if each == run_id), address)

    def _forget(self, now: float) -> None:
        """Drop the nodes that nobody has named for long, and second addresses of the same node."""
        for address in self._entries.keys() - {self._seed}:
            if now - self._named_at[address] > FORGET_SECONDS:
                self._run_ids.pop(address, None)
            elif self._canonical_address(address) == address:
                continue
            del self._entries[address], self._named_at[address]
