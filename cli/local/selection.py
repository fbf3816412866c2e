"""The rule that says which local server a command means. All commands ask here.

1. `--dir` or the port of a node names a server. A plain port does too, and so the printed URL.
2. Otherwise SHOAL_TARGET names it, if that is set. No other server stands in for a stopped or missing one.
3. Otherwise it is the one that runs in a default folder. If none runs there, it is the stopped one.
4. If that leaves several, the default one is a guess: the cluster of a bare `shoal up`, or the server of
   `shoal up --standalone`. Commands that may change keys refuse a guess.

A server with its own `--dir` is never meant unless it is named, because it may be another project's.
Inside `shoal run`, there is no server but that of the run.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from shoal.cli.errors import CliError
from shoal.cli.local.current_run import ENDED, HOW_TO_LEAVE, run_folder
from shoal.cli.local.inventory import Inventory, LocalServer, is_same_folder, take_inventory
from shoal.cli.local.other_servers import target_advice
from shoal.cli.local.ports import is_open, node_at
from shoal.cli.local.state import FIRST_PORT, default_directory, default_root, load_state
from shoal.cli.local.target import NEEDS_LOCAL_TARGET, TARGET, target_folder, target_seeds
from shoal.cli.network.addresses import DEFAULT_PORT, LOCAL_HOST

_AT_LOCAL_HOST = (LOCAL_HOST, "localhost", "0.0.0.0")


@dataclass(frozen=True, slots=True)
class Selection:
    """The servers that a command may mean. If there are several, `server` is a guess or None."""

    server: LocalServer | None
    candidates: Sequence[LocalServer]
    inventory: Inventory

    @property
    def others(self) -> list[LocalServer]:
        return [server for server in self.inventory.servers if server is not self.server]


def select(
    directory: Path | None = None, port: int | None = None, *, prefer_client_port: bool = False
) -> Selection:
    """Find the local server that a command means, by the rules at the top of this file.

    Raises CliError if the cluster.json in `directory` cannot be read.

    With `prefer_client_port`, a match on a client port beats one on a plain port, even if it is stopped.
    """
    if folder := run_folder():
        return _select_in_run(folder, directory, port)
    inventory = take_inventory()
    if directory is not None:
        candidates = _in_folder(inventory.servers, directory, port)
    elif port is not None:
        owners = [
            server for server in inventory.servers if prefer_client_port and port in server.cluster.ports
        ]
        targets = _with_port(_named_by_target(inventory.servers), port)
        candidates = targets or _with_port(owners or inventory.servers, port)
    elif target_folder() or target_seeds():
        candidates = _named_by_target(inventory.servers)
    else:
        candidates = _prefer(list(filter(_has_default_folder, inventory.servers)), _is_running)
    if len(candidates) == 1:
        return Selection(candidates[0], candidates, inventory)
    guess = _guess_default(candidates) if directory is None and port is None else None
    return Selection(guess, candidates, inventory)


def select_to_manage(directory: Path | None, port: int | None) -> tuple[LocalServer, bool]:
    """Select the server to show, stop or scale, accepting a guess. Also return whether others exist."""
    selection = select(directory, port)
    if selection.server is None:
        raise _not_found(selection, directory, port)
    return selection.server, bool(selection.others)


def select_to_delete(directory: Path | None, port: int | None) -> LocalServer:
    """Select the server for `shoal down --delete`, or raise CliError if there is any doubt.

    It must be in the folder that `shoal up` would use with the same options.

    So a script whose `shoal up` failed on a taken port does not delete the server that has the port. A bare
    `shoal up` and `shoal down --delete` work beside other servers, unless one of these was started later.
    A server whose folder is gone can also be named by its first port, unless that port has a default folder.
    """
    selection = select(directory, port, prefer_client_port=True)
    if not (server := selection.server):
        raise _not_found(selection, directory, port, "down --delete")
    named = directory or target_folder()
    folder = named or default_directory(port or FIRST_PORT)
    is_sure = is_same_folder(server.directory, folder)
    if named is None and server.is_lost and port == server.cluster.ports[0]:
        is_sure = is_sure or load_state(folder) is None
    choices = [server]
    if named is None and port is None:
        choices = selection.inventory.servers
        rivals = selection.others
        if server.is_running:
            rivals = [other for other in rivals if other.is_running and _has_default_folder(other)]
        has_newer_rival = any(_last_start(other) > _last_start(server) for other in rivals)
        is_sure = is_sure and not has_newer_rival
    if not is_sure:
        raise CliError("nothing was deleted; say which server you mean", _choices(choices, "down --delete"))
    return server


def select_to_connect() -> LocalServer | None:
    """Select the server for a client command that was given no address.

    Raises CliError for a guess, and for a stopped server, whose port another program may have taken.
    Returns None if `shoal cli` may go to redis-cli's default address, because that can surprise nobody.
    """
    selection = select()
    servers = selection.inventory.servers
    if selection.server and selection.server.is_running and len(selection.candidates) == 1:
        return selection.server
    if run_folder():
        raise CliError("the server of this run is down; start it with shoal restart")
    if target := target_folder():
        if selection.server is None:
            raise _not_found(selection, None, None)
        raise CliError(f"{TARGET} names the server in {target}, which is stopped; start it with shoal up")
    for folder, problem in selection.inventory.unreadable.items():
        if _is_default_folder(folder):
            raise problem
    if not selection.candidates and _is_default_address_meant(servers):
        return None
    if any(map(_is_running, selection.candidates)):
        seeds = " or ".join(str(server.cluster.addresses[0]) for server in selection.candidates)
        raise CliError(f"several local servers are running; add {seeds} to the command, or see shoal ls")
    raise CliError(
        "no local server runs in a default folder; start one with shoal up, "
        f"or add the address of any node, such as -p {DEFAULT_PORT}",
        [*target_advice(), *(f"{server.describe()}, in {server.directory}" for server in servers)],
    )


def folder_of(server: LocalServer) -> Path:
    """Return a server's folder, or raise CliError if it is gone."""
    if server.is_lost:
        raise server.explain_loss()
    return server.directory


def folder_of_node(port: int, directory: Path | None = None) -> Path:
    """Return the folder of the local server that has a node on this port. Raises CliError."""
    selection = select(directory, port)
    if directory is None and not selection.candidates and not selection.inventory.unreadable:
        raise CliError(f"no local cluster has a node on port {port}; see shoal ls, or add --dir")
    if selection.server is None:
        raise _not_found(selection, directory, port)
    return folder_of(selection.server)


def _select_in_run(folder: Path, directory: Path | None, port: int | None) -> Selection:
    """Select the server of the enclosing `shoal run`, unless the folder or the port is another's."""
    if (cluster := load_state(folder)) is None:
        raise CliError(ENDED)
    server = LocalServer(cluster, folder)
    has_port = port is None or port == cluster.plain_port or node_at(cluster, port)
    if has_port and is_same_folder(directory or folder, folder):
        return Selection(server, [server], Inventory([server]))
    return Selection(None, [], Inventory([server]))


def _named_by_target(servers: Sequence[LocalServer]) -> list[LocalServer]:
    folder = target_folder()
    return _in_folder(servers, folder, None) if folder else []


def _is_default_address_meant(own: Sequence[LocalServer]) -> bool:
    """Whether `shoal cli` may fall back to port 6379, given the servers that have their own `--dir`.

    It may if one of them listens there, or if none is running and none ever had that port.
    """
    is_listening = any(
        server.cluster.process_of(DEFAULT_PORT).is_alive() and server.cluster.listens_on in _AT_LOCAL_HOST
        for server in own
    )
    return is_listening or not any(
        server.is_running or DEFAULT_PORT in server.cluster.ports for server in own
    )


def _in_folder(servers: Sequence[LocalServer], directory: Path, port: int | None) -> list[LocalServer]:
    """The server that is recorded there, or one whose nodes were started there before it was removed."""
    saved = [LocalServer(cluster, directory)] if (cluster := load_state(directory)) else []
    moved = [
        server
        for server in servers
        if is_same_folder(server.origin, directory)
        if server.is_lost or not is_same_folder(server.directory, directory)
    ]
    if port is None:
        return saved or moved
    return _with_port([*saved, *moved], port) or saved


def _with_port(servers: Sequence[LocalServer], port: int) -> list[LocalServer]:
    """Return the servers that have this port, narrowed down to the likeliest ones."""
    found = [server for server in servers if node_at(server.cluster, port)]
    found = _prefer(found, lambda server: is_open(server.cluster, port))
    found = _prefer(found, lambda server: port in server.cluster.ports)
    found = _prefer(found, lambda server: _is_default_of(server, port))
    found = _prefer(found, _is_running)
    return _prefer(found, _has_default_folder)


def _prefer(servers: list[LocalServer], is_better: Callable[[LocalServer], bool]) -> list[LocalServer]:
    """Narrow the servers down to the better ones, unless that would leave none."""
    return list(filter(is_better, servers)) or servers


def _guess_default(servers: Sequence[LocalServer]) -> LocalServer | None:
    """Guess among the servers that `shoal up` and `shoal up --standalone` create without options.

    If both run, choose the cluster. If both are stopped, choose the one that was started last.
    """
    defaults = [server for server in servers if _is_default_of(server, FIRST_PORT)]
    defaults += [each for each in servers if _is_default_of(each, DEFAULT_PORT) and each.cluster.standalone]
    return next(filter(_is_running, defaults), None) or max(defaults, key=_last_start, default=None)


def _is_running(server: LocalServer) -> bool:
    return server.is_running


def _has_default_folder(server: LocalServer) -> bool:
    return _is_default_folder(server.origin)


def _is_default_folder(folder: Path) -> bool:
    with suppress(CliError):  # the user has no home folder
        return is_same_folder(folder.parent, default_root())
    return False


def _is_default_of(server: LocalServer, port: int) -> bool:
    return _has_default_folder(server) and server.origin.name == str(port)


def _last_start(server: LocalServer) -> int:
    return server.cluster.started_ns


def _choices(servers: Sequence[LocalServer], command: str = "") -> list[str]:
    """List each server with the options that would select it, for an error message."""
    prefix = f"shoal {command} " if command else ""
    return [f"{server.describe()}: {prefix}{server.options}" for server in servers]


def _not_found(selection: Selection, directory: Path | None, port: int | None, command: str = "") -> CliError:
    """Build the error for a selection that found no server, or several."""
    if run_folder():
        return CliError(f"that is not the server of this run; {HOW_TO_LEAVE}")
    if selection.candidates:
        return CliError(
            "several local servers fit; say which one you mean", _choices(selection.candidates, command)
        )
    if directory is None and port is None:
        if target_seeds():
            return CliError(NEEDS_LOCAL_TARGET)
        if target := target_folder():
            return CliError(f"{TARGET} names {target}, which holds no server; start one with shoal up")
    folder = directory or default_directory(port or FIRST_PORT)
    for server in selection.inventory.servers:
        if directory is None and server.directory == folder and port not in (None, *server.cluster.ports):
            first = server.cluster.ports[0]
            return CliError(f"the {server.cluster.kind} in {folder} is on port {first}; give that port")
    return selection.inventory.unreadable.get(folder) or CliError(
        f"no cluster in {folder}; start one with shoal up, or name another --dir or --port (see shoal ls)",
        _choices(selection.inventory.servers, command) if directory is None and port is None else (),
    )
