"""Copy function libraries for `shoal import`. They belong to no key, so MIGRATE leaves them out."""

from __future__ import annotations

from shoal.cli.console.output import Printer, text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import ReplyError
from shoal.cli.network.client import Client
from shoal.cli.settings.reading import read_libraries, reason_of
from shoal.cli.topology.discovery import Cluster


async def copy_libraries(source: Client, cluster: Cluster, printer: Printer, *, replace: bool) -> bool:
    """Returns False if one is left out. The source keeps them, because all its databases share them."""
    try:
        libraries = await read_libraries(source)
    except ReplyError as error:
        if error.code == "NOPERM":  # any other error means a server without functions
            printer.warning(f"Any function libraries of {source.address} are left out: {error}")
        return True
    targets = [cluster.connection(node.id) for node in cluster.view.primaries]
    copied = 0
    for name, code in libraries.items():
        try:
            await _load(name, code, targets, replace=replace)
            copied += 1
        except ReplyError as error:
            printer.error(f"The function library {text_of(name)} is left out: {reason_of(error)}")
    if copied:
        printer.line(f"Copied {count(copied, 'function library')}.")
    return copied == len(libraries)


async def _load(name: bytes, code: bytes, targets: list[Client], *, replace: bool) -> None:
    present = {target: (await read_libraries(target, "LIBRARYNAME", name)).get(name) for target in targets}
    if not replace and set(present.values()) - {None, code}:
        raise ReplyError("the target has another of that name; run again with --replace to overwrite it")
    for target in targets:
        if present[target] != code:  # with shared state, it may have arrived since
            await target.call("FUNCTION", "LOAD", "REPLACE", code)
