"""Copy function libraries for `shoal import` and `shoal restore`. DUMP and MIGRATE leave them out."""

from __future__ import annotations

from shoal.cli.console.output import Printer, text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import ReplyError
from shoal.cli.settings.libraries import send_library
from shoal.cli.settings.reading import read_libraries, reason_of
from shoal.cli.topology.discovery import Cluster
from shoal.cli.transfer.router import Router

_CONFLICT = "the target has another of that name; run again with --replace to overwrite it"


async def copy_libraries(source: Router, cluster: Cluster, printer: Printer, *, replace: bool) -> bool:
    """Copy the source's function libraries to the cluster.

    Returns False if one is left out. The source keeps them, because all its databases share them.
    """
    try:
        libraries = await source.on_any_primary(read_libraries)
    except ReplyError as error:
        if error.code == "NOPERM":  # any other error means a server without functions
            printer.warning(f"Any function libraries of {source.cluster.seed} are left out: {error}")
        return True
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
    return copied == len(libraries)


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
