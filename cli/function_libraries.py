"""Copy function libraries for `shoal import` and `shoal restore`. DUMP and MIGRATE leave them out."""

from __future__ import annotations

from shoal.cli.console.output import Printer, text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import ReplyError
from shoal.cli.network.client import Client
from shoal.cli.settings.libraries import send_library
from shoal.cli.settings.reading import read_libraries, reason_of
from shoal.cli.topology.discovery import Cluster, read_info
from shoal.cli.transfer.retries import raise_outage
from shoal.cli.transfer.router import Router

_CONFLICT = "the target has another of that name; run again with --replace to overwrite it"


async def list_libraries(side: Router) -> dict[bytes, bytes]:
    """Return the code of the libraries that any primary has. Raises ReplyError if one may hide some."""
    listed = await side.on_primaries(_list_on_node)
    return {name: code for libraries in listed.values() for name, code in libraries.items()}


async def _list_on_node(node: Client) -> dict[bytes, bytes]:
    try:
        return await read_libraries(node)
    except ReplyError as error:
        raise_outage(error)
        number = (await read_info(node, "memory")).get("number_of_libraries")
        lacks_functions = number is None and error.code != "NOPERM"
        if number == "0" or lacks_functions:
            return {}
        raise


async def copy_libraries(
    source: Router, cluster: Cluster, printer: Printer, *, replace: bool, force: bool
) -> None:
    """Copy the source's function libraries to the cluster, and report those that are left out."""
    try:
        libraries = await list_libraries(source)
    except ReplyError as error:
        text = f"Any function libraries of {source.cluster.seed} are left out: {error}."
        printer.loss(f"{text} Allow FUNCTION LIST, or accept this with --force.", is_accepted=force)
        return
    copied = 0
    for name, code in libraries.items():
        try:
            is_loaded = await load_library(cluster, name, code, replace=replace)
            reason = _CONFLICT
        except ReplyError as error:
            is_loaded = False
            reason = reason_of(error)
        copied += is_loaded
        if not is_loaded:
            printer.error(f"The function library {text_of(name)} is left out: {reason}")
    if copied:
        printer.line(f"Copied {count(copied, 'function library')}.")


async def load_library(
    cluster: Cluster, name: bytes, code: bytes, *, replace: bool, dry_run: bool = False
) -> bool:
    """Load a library on all primaries.

    Returns False, and changes nothing, if one has different code under that name and must keep it.
    """
    targets = [cluster.connection(node.id) for node in cluster.view.primaries]
    present = {target: (await read_libraries(target, "LIBRARYNAME", name)).get(name) for target in targets}
    has_other_code = any(each not in (None, code) for each in present.values())
    if has_other_code and (dry_run or not replace):
        return False
    if dry_run:
        return True
    for target in targets:
        if present[target] != code:  # with shared state, it may have arrived since
            await send_library(target, code, replace=True)
    return True
