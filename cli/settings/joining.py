"""The steps that give a new node the cluster's settings, from the first login to saving them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass, replace

from shoal.cli.console.output import Printer
from shoal.cli.errors import ConnectionLostError, ReplyError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client, Credentials, authenticate, connect
from shoal.cli.settings.copying import Copier, most_typical_primary
from shoal.cli.settings.differences import compare
from shoal.cli.settings.directives import SHARING
from shoal.cli.settings.reading import read_catalog, read_settings
from shoal.cli.settings.saving import save_settings
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.views import LiveNode


@dataclass(frozen=True, slots=True)
class NewNode:
    """A connection to a new node. `login` differs from the cluster's until the node has its users."""

    link: Client
    login: Credentials


@asynccontextmanager
async def connect_to_new_node(
    address: Address, credentials: Credentials, passwords: Sequence[str | None]
) -> AsyncIterator[NewNode]:
    """Log in as on the members, or else as the default user with one of `passwords`. None is no password."""
    newcomer = await _log_in(address, credentials, passwords)
    async with aclosing(newcomer.link):
        yield newcomer


async def _log_in(address: Address, credentials: Credentials, passwords: Sequence[str | None]) -> NewNode:
    try:
        return NewNode(await connect(address, credentials), credentials)
    except ReplyError as refusal:
        for password in passwords:
            login = replace(credentials, user=None, password=password)
            with suppress(ReplyError):
                return NewNode(await connect(address, login), login)
        advice = "If users have changed in memory only, first run CONFIG REWRITE or ACL SAVE on all members."
        raise ReplyError(str(refusal), [f"It needs the cluster's login, or none. {advice}"]) from refusal


async def copy_settings(
    cluster: Cluster,
    new: NewNode,
    node: LiveNode,
    primary: LiveNode | None,
    printer: Printer,
    *,
    only_functions: bool,
    local_ids: Collection[str],
    is_resumed: bool,
) -> list[str]:
    """Make `node` like its `primary`, or else like most primaries. Returns what could not be copied.

    If the tool has started it, `local_ids` names the members that the tool runs too. Nobody has configured
    such a node, so it becomes an exact copy. With `is_resumed`, it saves even if nothing changes now.
    """
    links = {each.id: cluster.connection(each.id) for each in cluster.view.nodes if each.id != node.id}
    members = await compare([each for each in cluster.view.nodes if each.id in links], links)
    source = primary or most_typical_primary(members)
    own = await read_settings(new.link)
    model = members.settings[source.id]
    if model.refusals and not links[source.id].is_usable:  # another run can copy all, so this is no omission
        raise ConnectionLostError(next(iter(model.refusals.values())))
    printer.step(
        f"Copy the {'functions' if only_functions else 'settings'} of {model.address} to {own.address}"
    )
    for difference in members.differences():
        printer.warning(str(difference))
    copier = Copier(new.link, own, model, printer, keeps_choices=not local_ids)
    if primary is None and node.is_primary:  # a replica gets them by replication
        await copier.copy_functions(links[source.id])
    if only_functions:
        return copier.omissions
    await copier.copy_directives(is_witness=node.is_witness)
    catalog = await read_catalog([new.link, links[source.id]], [own, model])
    await copier.copy_users(catalog, new.login, cluster.credentials)
    if new.login != cluster.credentials:
        await authenticate(new.link, cluster.credentials)
    if is_resumed:
        copier.changed |= {"directives", "users"}
    if not copier.changed:
        return copier.omissions
    problems = await save_settings(new.link, own, copier.changed, is_own=bool(local_ids))
    lost = "the copied settings"
    if own.value(SHARING) == b"yes":
        lost = "any copied settings that the cluster does not share"
    for problem in problems:
        printer.warning(f"{own.address} loses {lost} when it restarts: {problem}.")
    if not problems and (local := [link for node_id, link in links.items() if node_id in local_ids]):
        await _save_members(local, copier.changed, printer)
    return copier.omissions


async def _save_members(links: Sequence[Client], changed: Collection[str], printer: Printer) -> None:
    """Make the local members save the settings that the new node has just copied from them.

    It began with their command line and file, so they had those settings in memory only. After a restart,
    only the new node would have them. With two passwords, the cluster could not even start.
    """
    printer.warning("The members had settings in memory only. They save them now, so that all start alike.")
    for link in links:
        for problem in await save_settings(link, None, changed, is_own=True):
            printer.warning(f"{link.address} loses its changed settings when it restarts: {problem}.")
