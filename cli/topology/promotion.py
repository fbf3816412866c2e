"""Choose a replica, promote it with CLUSTER FAILOVER, and wait until it serves its shard."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from enum import StrEnum

import trio

from shoal.cli.console.output import Printer
from shoal.cli.errors import CliError, ReplyError, UnavailableError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client
from shoal.cli.topology.discovery import Cluster, expect_ok, read_info, read_node
from shoal.cli.topology.liveness import refuse_if_running, running_but_unreachable
from shoal.cli.topology.readiness import GossipNudger, pause_between_polls, wait_for_client_addresses
from shoal.cli.topology.replicas import newest_first, require_loaded
from shoal.cli.topology.views import LiveNode, Topology, Unreachable
from shoal.cluster.slot_sets import ALL_SLOTS

_FORCE_ADVICE = "To promote it without the writes that it has missed, add --force."
_LINK_WAIT_SECONDS = 3.0


class Mode(StrEnum):
    """The variants of CLUSTER FAILOVER."""

    NORMAL = "normal"
    FORCE = "force"
    TAKEOVER = "takeover"


async def promote(cluster: Cluster, replica: LiveNode, mode: Mode, timeout: float) -> None:
    """Ask the replica to take over, and wait until it has. Raises CliError."""
    started = trio.current_time()
    if mode is not Mode.TAKEOVER:
        await _wait_for_bus_links(cluster, replica.id, started + min(_LINK_WAIT_SECONDS, timeout / 2))
    await _request_failover(cluster.connection(replica.id), mode)
    if not await wait_until_promoted(cluster, replica.id, started + timeout):
        raise _timeout_error(replica, mode, timeout)


async def choose_replica(cluster: Cluster, named: LiveNode | Unreachable, mode: Mode) -> LiveNode:
    """Return the named node if it is a replica, and otherwise its replica with the newest data.

    A replica that is configured never to take over must be named itself.
    """
    view = cluster.view
    if not named.entry.is_primary:
        refuse_if_running(view, [named.entry.id])
        return view.find(named.entry.id)
    if isinstance(named, LiveNode) and named.is_witness:
        raise CliError(f"{named.address} is a witness, which holds no data; give a replica or its primary")

    replicas = view.replicas_of(named.entry.id)
    if not replicas or mode is not Mode.NORMAL:  # a replica that we cannot read may have newer data
        refuse_if_running(
            view, (lost.entry.id for lost in view.unreachable if lost.entry.primary_id == named.entry.id)
        )
    if not replicas:
        raise CliError(
            f"{name_of(named)} has no replica that answers",
            [
                f"If it has been replaced already, shoal check {view.seed} shows the primaries.",
                "Otherwise, start a replica, or add one with shoal add-node.",
            ],
        )
    willing = [node for node in replicas if "nofailover" not in node.entry.flags]
    if not willing:
        raise CliError(
            f"the replicas of {name_of(named)} are configured not to take over; "
            f"to promote one anyway, name it, such as {replicas[0].address}"
        )
    if mode is not Mode.NORMAL:
        require_loaded(willing)
    info = {node.id: await read_info(cluster.connection(node.id), "replication") for node in willing}
    linked = [node for node in willing if not _is_link_down(info[node.id])]
    # A connected replica catches up in a normal failover. A forced one has only the data that is there.
    candidates = newest_first(linked if linked and mode is Mode.NORMAL else willing, info)
    return max(candidates, key=lambda node: _durable_marker(info[node.id]))


async def require_possible(
    cluster: Cluster, replica: LiveNode, primary: LiveNode | Unreachable, mode: Mode
) -> None:
    """Refuse a failover that Redis would accept, and then let time out."""
    if mode is not Mode.TAKEOVER and not primary.entry.ranges:
        raise CliError(f"{name_of(primary)} has no slots, so there can be no election; add --takeover")
    if mode is not Mode.NORMAL:
        return
    if isinstance(primary, Unreachable) and primary.entry.id not in running_but_unreachable(cluster.view):
        raise CliError(f"{primary} is down, so it cannot hand over to {replica.address}", [_FORCE_ADVICE])
    if _is_link_down(await read_info(cluster.connection(replica.id), "replication")):
        raise CliError(
            f"{replica.address} is not in sync with its primary",
            [f"Wait for that, or see shoal why {replica.address}", _FORCE_ADVICE],
        )


async def _wait_for_bus_links(cluster: Cluster, replica_id: str, deadline: float) -> None:
    """Wait until the replica can exchange votes with all primaries. After the deadline, a majority may do.

    Redis and Valkey reconnect a link after each MEET, such as those of `shoal add-node`. They ask for votes
    only once, so a request that is lost then makes the failover time out.
    """
    while not _are_links_ready(cluster.view, replica_id) and trio.current_time() < deadline:
        await pause_between_polls(len(cluster.view.nodes))
        await cluster.load()


def _are_links_ready(view: Topology, replica_id: str) -> bool:
    """Whether the replica and all primaries are connected both ways, with no handshake pending."""
    if any("handshake" in entry.flags for node in view.nodes for entry in node.view):
        return False
    links = {(node.id, entry.id) for node in view.nodes for entry in node.view if entry.connected}
    return all({(replica_id, node.id), (node.id, replica_id)} <= links for node in view.primaries)


async def _request_failover(replica: Client, mode: Mode) -> None:
    option = () if mode is Mode.NORMAL else (mode.name,)
    (reply,) = await replica.call_many([("CLUSTER", "FAILOVER", *option)])
    expect_ok(reply, f"asking {replica.address} to take over")


async def wait_until_promoted(cluster: Cluster, node_id: str, deadline: float) -> bool:
    """Poll only the replica, so as not to slow the voters down while writes are paused."""
    while True:
        try:
            if (await read_node(cluster.connection(node_id))).is_primary:
                return True
        except UnavailableError:
            await cluster.load()  # a node may close its connections when its role changes
        if trio.current_time() >= deadline:
            return False
        await pause_between_polls(len(cluster.view.nodes))


def _timeout_error(replica: LiveNode, mode: Mode, timeout: float) -> CliError:
    needs = "the votes of a majority. If that is lost for good, use --takeover"
    if mode is Mode.NORMAL:
        needs = "to catch up with its primary, and the votes of a majority"
    return CliError(
        f"{replica.address} did not take over within {timeout:g} seconds",
        [
            f"It needs {needs}.",
            "After a recent election in this shard, Redis may refuse another for four node timeouts.",
            f"See shoal why {replica.address}",
        ],
    )


async def wait_until_settled(
    cluster: Cluster, promoted: LiveNode, former: LiveNode | Unreachable, deadline: float, printer: Printer
) -> None:
    """Wait until the new primary serves and the other nodes follow it, and report the outcome."""
    followers = [node for node in cluster.view.replicas_of(former.entry.id) if node.id != promoted.id]
    if isinstance(former, LiveNode):
        followers.append(former)
    shard = {node.id for node in (promoted, *followers)}
    nudger = GossipNudger()
    while True:
        view = await cluster.load()
        is_serving = await _is_serving(cluster, promoted.id)
        has_other_outage = view.claimed_bits != ALL_SLOTS and not running_but_unreachable(view)
        lagging = _uninformed(view, shard)
        lagging += [node.address for node in followers if not await _follows(cluster, node.id, promoted.id)]
        is_settled = (is_serving or has_other_outage) and not lagging
        if is_settled or trio.current_time() >= deadline:
            break
        with suppress(UnavailableError, ReplyError):  # gossip gets there too, only later
            await nudger.nudge(cluster.links, {node.address: node.view for node in view.nodes})
        await pause_between_polls(len(view.nodes))
    await wait_for_client_addresses(cluster.links)

    for address in dict.fromkeys(lagging):
        printer.warning(f"{address} has not caught up with the failover yet. See shoal why {address}")
    if is_serving:
        printer.ok(f"{promoted.address} is the primary now.")
    else:
        printer.error(
            f"{promoted.address} has taken over, but does not serve. See shoal why cluster {promoted.address}"
        )


def _uninformed(view: Topology, shard: set[str]) -> list[Address]:
    """Return the nodes that have a role in this shard wrong, or whose bus links are not ready.

    They would ignore the next failover. Redis also reconnects a link after each MEET of the nudger.
    """
    roles = {node.id: node.entry.primary_id for node in view.nodes if node.id in shard}

    def is_informed(node: LiveNode) -> bool:
        if node.id in shard and any("handshake" in entry.flags for entry in node.view):
            return False
        members = (entry for entry in node.view if entry.id in roles)
        return all(entry.connected and entry.primary_id == roles[entry.id] for entry in members)

    return [node.address for node in view.nodes if not is_informed(node)]


async def _is_serving(cluster: Cluster, primary_id: str) -> bool:
    node = next((each for each in cluster.view.primaries if each.id == primary_id), None)
    if node is None:
        return False
    state = {**node.cluster_info, **await read_info(cluster.connection(primary_id), "replication")}
    return state.get("cluster_state") != "fail" and state.get("durable_status", "ok") == "ok"


async def _follows(cluster: Cluster, node_id: str, primary_id: str) -> bool:
    """Whether the node is a connected replica of this primary."""
    if any(node.id == node_id for node in cluster.view.replicas_of(primary_id)):
        with suppress(UnavailableError):
            return not _is_link_down(await read_info(cluster.connection(node_id), "replication"))
    return False


def _is_link_down(replication: Mapping[str, str]) -> bool:
    return replication.get("master_link_status") == "down"


def _durable_marker(replication: Mapping[str, str]) -> int:
    """Return how far a replica's durable writes go. Unlike its offset, that outlasts a restart."""
    marker = replication.get("durable_marker", "")
    return int(marker[:20]) if marker.isdecimal() else 0


def name_of(node: LiveNode | Unreachable) -> str:
    return str(node.address if isinstance(node, LiveNode) else node)
