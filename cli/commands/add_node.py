"""`shoal add-node`: add an empty node to a cluster."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import trio

from shoal.cli.console.output import Printer, refuse_unless_forced
from shoal.cli.diagnosis.plans import warn_of_plan
from shoal.cli.errors import CliError, NotInClusterModeError
from shoal.cli.local.journal import Journal
from shoal.cli.local.membership import read_membership
from shoal.cli.local.single_nodes import configured_password, start_new_node
from shoal.cli.local.state import require_state
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client, Credentials
from shoal.cli.settings.joining import NewNode, connect_to_new_node, copy_settings
from shoal.cli.tasks import POLL_SECONDS
from shoal.cli.topology.creation import read_candidate, require_empty, wait_for_voters
from shoal.cli.topology.discovery import Cluster, expect_ok, open_cluster, read_node
from shoal.cli.topology.health import check_slots, describe_nodes, print_check
from shoal.cli.topology.info_fields import needed_replicas
from shoal.cli.topology.liveness import (
    has_rejoined,
    is_alone,
    known_ids,
    refuse_if_running,
    require_readable_owners,
)
from shoal.cli.topology.peers import read_peer_address
from shoal.cli.topology.planned import with_node, with_replica
from shoal.cli.topology.readiness import (
    SERVING_TIMEOUT,
    GossipNudger,
    accepts_commands,
    read_state,
    wait_for_client_addresses,
    wait_until,
)
from shoal.cli.topology.replicas import choose_primary, read_zones, shard_zones
from shoal.cli.topology.single_shard import require_directives, warn_of_growth
from shoal.cli.topology.views import LiveNode, Topology

JOIN_TIMEOUT = 30.0
AGREEMENT_TIMEOUT = 5.0
_NOT_ACCEPTED_ADVICE = (
    "If it was removed a short while ago, the other nodes refuse its id for cluster-blacklist-ttl.",
    "Send it CLUSTER RESET HARD for a new id, and try again. Otherwise, check that they reach its bus port.",
)


async def run_add_node(
    new: Address,
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    *,
    replica: bool,
    primary_id: str | None,
    start_in: Path | None = None,
    own_settings: bool = False,
    force: bool = False,
) -> None:
    """Add the node as a replica, a witness or a primary without slots. `start_in` is a local cluster."""
    passwords: list[str | None] = [None]
    if start_in is not None:
        await start_new_node(start_in, new, seed.port, credentials)
        passwords = [configured_password(start_in, new.port)]
    async with (
        open_cluster(seed, credentials) as cluster,
        connect_to_new_node(new, credentials, () if own_settings else passwords) as newcomer,
    ):
        link = newcomer.link
        if _lets_nodes_join(cluster.view):  # one that is joining learns the slots in a moment
            await cluster.wait_for_agreement(AGREEMENT_TIMEOUT)
        view = cluster.view
        await _refuse_swapped(view, link)
        printer.step(f"Adding node {new} to cluster {seed}")
        members = await _without_newcomer(view, link)
        health = check_slots(members)
        print_check(members, health, printer)
        require_readable_owners(view)
        if not health.sound:
            raise CliError(
                "Please fix your cluster problems before adding a node: see the report above, and shoal fix"
            )
        node = await _read_new_node(view, link, as_replica=replica, primary_id=primary_id)
        primary = None
        if replica or primary_id is not None:
            primary = await _find_primary(cluster, link, node, primary_id or node.entry.primary_id, printer)
        if view.single_shard is not None and (primary is not None or node.is_witness):
            require_directives([view.single_shard, node])
        elif has_rejoined(view, node):
            printer.warning(f"{new} is a replica of this shard already, and stays one.")
        elif view.single_shard is not None:
            warn_of_growth(view, printer)
        await warn_of_plan(cluster, _planned_result(view, node, primary), printer)
        omissions = await _copy_settings(
            cluster, newcomer, node, primary, printer, start_in=start_in, own_settings=own_settings
        )
        remedy = f"Allow that, or configure {new} yourself and add --own-settings."
        refuse_unless_forced(printer, omissions, remedy, force=force)
        if primary is not None:
            await _require_same_durability(link, cluster.connection(primary.id))
        printer.trace(f"Send CLUSTER MEET to node {new} to make it join the cluster.")
        known = primary or view.nodes[0]  # gossip might not name the primary before REPLICATE does
        peer = await read_peer_address(cluster.connection(known.id))
        expect_ok(await link.call(*peer.meet_command), "meeting")
        await _wait_until_joined(cluster, link, node, known, role=None)
        if primary is not None:
            printer.step(f"Configure node as replica of {primary.address}.")
            if node.entry.primary_id != primary.id:  # a second REPLICATE could restart the sync
                expect_ok(await link.call("CLUSTER", "REPLICATE", primary.id), "making it a replica")
            await _wait_until_joined(cluster, link, node, known, role=primary.id)
        await _wait_until_serving(cluster, link)
        await wait_for_client_addresses(cluster.links)
        _journal(node).delete()
        printer.ok("New node added correctly.")
        printer.document({"nodes": describe_nodes(cluster.view)})


def _planned_result(view: Topology, node: LiveNode, primary: LiveNode | None) -> Topology:
    planned = with_node(view, node)
    return planned if primary is None else with_replica(planned, node.id, primary.id)


async def _copy_settings(
    cluster: Cluster,
    newcomer: NewNode,
    node: LiveNode,
    primary: LiveNode | None,
    printer: Printer,
    *,
    start_in: Path | None,
    own_settings: bool,
) -> list[str]:
    """Copy and save the settings, and return what could not be copied.

    What an interrupted run has copied no longer differs, but is not saved.
    """
    local_ids = () if start_in is None else read_membership(start_in, require_state(start_in)).ids.values()
    journal = _journal(node)
    is_resumed = journal.read(bool) is True
    journal.save(True)
    omissions = await copy_settings(
        cluster,
        newcomer,
        node,
        primary,
        printer,
        only_functions=own_settings,
        local_ids=local_ids,
        is_resumed=is_resumed,
    )
    journal.save(False)
    return omissions


def _journal(node: LiveNode) -> Journal:
    """Return the record of an unfinished run. It holds whether copied settings may be unsaved."""
    return Journal("settings", [node.id])


def _lets_nodes_join(view: Topology) -> bool:
    """Whether empty nodes may join this cluster by themselves, even while this command runs."""
    return view.single_shard is not None or view.nodes[0].is_self_managing


async def _without_newcomer(view: Topology, link: Client) -> Topology:
    """Leave out the new node if it has begun to join, because it may not know all slots yet."""
    new = await read_candidate(link)
    if new.entry.ranges or new.id == view.nodes[0].id:
        return view
    return replace(view, nodes=tuple(node for node in view.nodes if node.id != new.id))


async def _read_new_node(
    view: Topology, link: Client, *, as_replica: bool, primary_id: str | None
) -> LiveNode:
    """Read the node to add.

    It must be empty, unless it has already joined this cluster. An interrupted run may have added it. It may
    also join by itself at any moment: through its seeds, or in a single shard as a replacement.
    """
    try:
        (node,) = await require_empty([link])
    except CliError:
        if not link.is_usable:
            raise
        node = await _read_after_first_handshake(link)
        has_joined_by_itself = has_rejoined(view, node) or _is_spare_of(view, node)
        if not (has_joined_by_itself or _is_being_added(view, node, as_replica, primary_id)):
            raise
    return node


async def _read_after_first_handshake(link: Client) -> LiveNode:
    """Read a node. If it has only begun to meet another one, wait until it knows which."""
    deadline = trio.current_time() + AGREEMENT_TIMEOUT
    while True:
        node = await read_node(link)
        is_meeting = is_alone(node) and len(node.view) > 1
        if not is_meeting or trio.current_time() >= deadline:
            return node
        await trio.sleep(POLL_SECONDS)


def _is_being_added(view: Topology, node: LiveNode, as_replica: bool, primary_id: str | None) -> bool:
    """Whether the node has met this cluster, and either lacks its role or was left by an interrupted run."""
    seed = view.nodes[0]
    if node.id == seed.id or (known_ids(node) - {node.id}).isdisjoint(known_ids(seed)):
        return False
    lacks_role = node.entry.is_primary and (as_replica or primary_id is not None)
    is_known_to_all = all(node.id in known_ids(member) for member in view.nodes)
    if is_known_to_all and not lacks_role and _journal(node).read(bool) is None:
        return False
    if node.entry.is_primary:
        return not (node.entry.ranges or node.may_have_keys or view.replicas_of(node.id))
    if primary_id is not None:
        return node.entry.primary_id == view.find_primary(primary_id).id
    return as_replica


def _is_spare_of(view: Topology, node: LiveNode) -> bool:
    """Whether the node has joined this self-managing cluster already, and has no role yet."""
    cluster_id = view.nodes[0].cluster_info.get("cluster_id")
    is_member = node.is_self_managing and node.cluster_info.get("cluster_id") == cluster_id
    is_empty = not (node.entry.ranges or node.keys or view.replicas_of(node.id))
    return is_member and node.entry.is_primary and is_empty


async def _refuse_swapped(view: Topology, new: Client) -> None:
    """Raise CliError if the user has swapped the addresses of the new node and the cluster.

    The check of the "cluster" would advise `shoal fix`, which gives all slots to the empty node.
    """
    if len(view.nodes[0].view) == 1 and not view.claimed_bits:
        with suppress(NotInClusterModeError):
            if any(entry.ranges for entry in (await read_node(new)).view):
                raise CliError(
                    f"{view.seed} is empty, and {new.address} is in a cluster; "
                    f"name the new node first: shoal add-node {view.seed} {new.address}"
                )


async def _find_primary(
    cluster: Cluster, link: Client, new: LiveNode, primary_id: str | None, printer: Printer
) -> LiveNode:
    """Return the named primary for a new replica, or choose one by zone and number of replicas."""
    if new.is_witness:
        raise CliError(f"{new.address} is a witness, which holds no data; add it without a primary")
    view = replace(cluster.view, nodes=tuple(node for node in cluster.view.nodes if node.id != new.id))
    zones = await read_zones([link, *(cluster.connection(node.id) for node in view.nodes)])
    zone = zones.get(new.address)
    if primary_id is not None:
        primary = view.find_primary(primary_id)
    else:
        primary = choose_primary(view, zone, zones)
        role = "master" if printer.mimics_redis_cli else "primary"
        printer.line(f"Automatically selected {role} {primary.address}")
    if zone is not None and zone in shard_zones(view, primary, zones):
        printer.warning(f"The shard of {primary.address} has a node in zone {zone} already.")
    return primary


async def _require_same_durability(new: Client, primary: Client) -> None:
    own = needed_replicas(await read_state(new))
    wanted = needed_replicas(await read_state(primary))
    if own != wanted:
        raise CliError(
            f"{new.address} has cluster-durable-replicas {own}, but its primary {primary.address} has "
            f"{wanted}, so a failover could lose writes; give the new node the same value"
        )


async def _wait_until_joined(
    cluster: Cluster, link: Client, new: LiveNode, met: LiveNode, *, role: str | None
) -> None:
    """Wait until the new node knows `met`, and every node knows it, as a replica of `role` if given."""
    before = {node.id for node in cluster.view.nodes} | {new.id}
    nudger = GossipNudger()
    with trio.move_on_after(JOIN_TIMEOUT):
        while True:
            view = await cluster.load()
            await nudger.nudge(cluster.links, {node.address: node.view for node in view.nodes})
            seen = [entry for node in view.nodes for entry in node.view if entry.id == new.id]
            everywhere = before <= {node.id for node in view.nodes} and len(seen) == len(view.nodes)
            has_role = all(role in (None, entry.primary_id) for entry in seen)
            has_met = everywhere and any(entry.id == met.id for entry in view.find(new.id).view)
            if has_met and has_role and not any("handshake" in entry.flags for entry in seen):
                return
            await trio.sleep(POLL_SECONDS)
    # The tool dials only the seed's peers. A banned node is known to some of the others for a moment.
    refuse_if_running(cluster.view, {new.id} & known_ids(cluster.view.nodes[0]))
    failure = f"{new.address} did not join within {JOIN_TIMEOUT:g} seconds"
    if any(entry.is_addressable and not entry.is_myself for entry in (await read_node(link)).view):
        raise CliError(f"{failure}, although it reaches the cluster", _NOT_ACCEPTED_ADVICE)
    raise CliError(f"{failure}; can the nodes reach each other's bus ports?")


async def _wait_until_serving(cluster: Cluster, link: Client) -> None:
    """Wait for the new node, which refuses commands and migrated keys for a while after it starts."""
    with trio.move_on_after(SERVING_TIMEOUT):
        await wait_until({link.address: link}, accepts_commands)
        await wait_for_voters([cluster.connection(each.id) for each in cluster.view.nodes])
