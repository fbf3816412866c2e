"""What `shoal up` starts: its options, completed from cluster.json and from the defaults."""

from __future__ import annotations

import os
import shlex
import shutil
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from shoal.cli.console.wording import count
from shoal.cli.errors import CliError
from shoal.cli.local import plug_ins
from shoal.cli.local.certificates import FOLDER
from shoal.cli.local.directives import NODE_TIMEOUT, are_same, effective_values, merge, require_names
from shoal.cli.local.folders import require_own_folders, require_unused
from shoal.cli.local.input_files import choose_include_folder, with_absolute_files
from shoal.cli.local.membership import read_membership
from shoal.cli.local.nodes import ServerCommand
from shoal.cli.local.ports import find_free_ports
from shoal.cli.local.settings import (
    advice_for_new,
    durable_settings,
    initial_settings,
    refuse_lone_password,
    single_shard_settings,
)
from shoal.cli.local.state import FIRST_PORT, LocalCluster, default_directory, load_state, node_directory
from shoal.cli.network.addresses import BUS_PORT_OFFSET, DEFAULT_PORT, LOCAL_HOST
from shoal.cli.network.client import Credentials
from shoal.cli.supervisor.processes import is_shoal, own_server
from shoal.cli.topology.databases import PLAIN_DIRECTIVES

DEFAULT_PRIMARIES = 3
DEFAULT_REPLICAS = 1
REPLICAS_WITH_SPARE = 2
"""The default with --durable and --single-shard. A shard then keeps working when one node is down."""


@dataclass(frozen=True, slots=True)
class UpRequest:
    """The options of `shoal up` that describe the nodes. None stands for an option that was left out."""

    host: str | None
    port: int | None
    primaries: int | None
    replicas: int | None
    standalone: bool
    single_shard: bool
    plain: bool
    plain_port: int | None
    durable: bool
    tls: bool
    server: str | None
    node_timeout: int | None
    directives: Sequence[str]
    forget_directives: bool
    has_exported_password: bool
    """Whether the password, if there is one, comes from REDISCLI_AUTH."""

    @property
    def default_port(self) -> int:
        return DEFAULT_PORT if self.standalone else FIRST_PORT

    def shape(self, saved: LocalCluster | None) -> tuple[int, int]:
        """The number of primaries, and of the replicas of each."""
        if self.standalone:
            return 1, 0
        if saved is not None:
            primaries = saved.primaries
            replicas = saved.replicas
        else:
            primaries = DEFAULT_PRIMARIES
            replicas = REPLICAS_WITH_SPARE if self.durable or self.single_shard else DEFAULT_REPLICAS
        if self.single_shard:
            primaries = 1
        elif self.primaries:
            primaries = self.primaries
        if self.replicas is not None:
            replicas = self.replicas
        return primaries, replicas


def choose_port(request: UpRequest, directory: str | None) -> int:
    """Choose the first node's port. 0 asks for free ports, but an existing cluster keeps its own."""
    if request.port:
        return request.port
    if directory and (saved := load_state(Path(directory))):
        return saved.ports[0]
    if request.port is None:
        return request.default_port
    primaries, replicas = request.shape(None)
    while True:
        port = find_free_ports(request.host or LOCAL_HOST, min(primaries * (replicas + 1), BUS_PORT_OFFSET))
        if directory or not default_directory(port).exists():
            return port


def choose_cluster(request: UpRequest, directory: Path, port: int) -> LocalCluster:
    """Return the cluster recorded in `directory`, or a new one. Raises CliError if the request differs."""
    saved = load_state(directory)
    primaries, replicas = request.shape(saved)
    nodes = primaries * (replicas + 1)
    if nodes > BUS_PORT_OFFSET:  # client ports would run into the bus ports
        raise CliError(f"there are no ports for {nodes} nodes; ask for fewer --primaries or --replicas")
    wanted = LocalCluster(
        host=LOCAL_HOST,
        ports=tuple(range(port, port + nodes)),
        primaries=primaries,
        replicas=replicas,
        tls=request.tls,
        standalone=request.standalone,
    )
    if saved is not None:
        _require_match(request, wanted, saved)
        require_own_folders(directory, saved)
        return _with_plain_port(request, saved)
    require_unused(directory, wanted.ports)
    if request.tls and (directory / FOLDER).exists():  # `shoal down --delete` would take it for its own
        raise CliError(f"{directory / FOLDER} already exists; move it away, or choose another --dir")
    return _with_plain_port(request, wanted)


def _with_plain_port(request: UpRequest, cluster: LocalCluster) -> LocalCluster:
    """Return `cluster` with the first proxy port that --plain and --plain-port ask for.

    A cluster keeps its proxy ports unless it is given others. 0 asks for free ones, if it has none.
    """
    if not request.plain or (cluster.plain_port and not request.plain_port):
        return cluster
    first = DEFAULT_PORT if request.plain_port is None else request.plain_port
    first = first or find_free_ports(
        request.host or LOCAL_HOST, len(cluster.ports), away_from=cluster.ports[0]
    )
    if cluster.alive and cluster.formed and first != cluster.plain_port:
        raise CliError(
            f"the cluster is running with plain ports from {cluster.plain_port}; "
            f"to change them, first run shoal down --dir {shlex.quote(cluster.directory)}"
        )
    return replace(cluster, plain_port=first)


def _require_match(request: UpRequest, wanted: LocalCluster, saved: LocalCluster) -> None:
    """Raise CliError if the request contradicts the server that the folder already holds."""
    holds = f"{saved.directory} holds"
    address = saved.addresses[0]
    advice = advice_for_new(Path(saved.directory))
    needs_cluster = (
        request.single_shard or request.durable or request.plain or request.node_timeout is not None
    )
    if saved.standalone and (needs_cluster or not saved.same_shape(wanted)):
        raise CliError(f"{holds} a standalone server at {address}; {advice}")
    if request.standalone and not saved.standalone:
        raise CliError(f"{holds} a cluster, not a standalone server; {advice}")
    if not saved.same_shape(wanted):
        shape = f"{count(saved.primaries, 'primary')} with {count(saved.replicas, 'replica')} each"
        raise CliError(f"{holds} {shape} at {address}, which shoal scale can change; {advice}")
    if wanted.ports[0] != saved.ports[0]:
        _require_movable(saved)
    if request.tls and not saved.tls:
        raise CliError(f"{holds} a {saved.kind} without TLS; {advice}")
    if request.plain and saved.formed and not saved.plain_port:
        _require_convertible(request, saved)


def _require_movable(cluster: LocalCluster) -> None:
    """Raise CliError unless the nodes can get other ports."""
    folder = shlex.quote(cluster.directory)
    if cluster.alive:
        raise CliError(
            f"the {cluster.kind} is running at {cluster.addresses[0]}; "
            f"to change its --port, first run shoal down --dir {folder}"
        )
    if not cluster.formed:
        raise CliError(
            f"the first start at {cluster.addresses[0]} has not finished; "
            f"choose another --dir, or erase this one with shoal down --delete --dir {folder}"
        )


def _require_convertible(request: UpRequest, cluster: LocalCluster) -> None:
    """Raise CliError unless an existing cluster can be converted to --plain.

    All nodes must get the directives of --plain at once, and only Shoal starts with them.
    """
    directory = Path(cluster.directory)
    if cluster.alive:
        raise CliError(
            "the cluster is running without --plain; "
            f"to convert it with its keys, first run shoal down --dir {shlex.quote(cluster.directory)}"
        )
    if unmanaged := read_membership(directory, cluster).unmanaged:
        raise CliError(
            f"--plain cannot convert node {next(iter(unmanaged))}, which shoal up did not start; "
            "first remove it with shoal del-node"
        )
    program = find_server(request.server)
    if not is_shoal(program):
        raise CliError(f"--plain needs shoal-server, not {program[0]}; leave out --server and SHOAL_SERVER")


def choose_command(
    request: UpRequest, cluster: LocalCluster, directory: Path, credentials: Credentials
) -> ServerCommand:
    """Build the command that starts each node, from the request and the directives of earlier starts."""
    require_names(request.directives)
    refuse_lone_password(request.directives, credentials)
    settings = initial_settings(
        credentials, node_timeout_ms=request.node_timeout, with_password=not cluster.formed
    )
    if cluster.standalone:
        del settings[NODE_TIMEOUT]
    if request.durable:
        settings |= durable_settings(cluster, directory)
    if request.single_shard:
        settings |= single_shard_settings(cluster, directory)
    if cluster.plain_port:
        settings |= PLAIN_DIRECTIVES
    node_dir = _first_node_dir(directory, cluster)
    directives = with_absolute_files(request.directives, node_dir)
    if request.node_timeout is not None:
        directives = [f"--{NODE_TIMEOUT}", str(request.node_timeout), *directives]
    remembers = cluster.formed and not request.forget_directives
    directives = merge(cluster.directives if remembers else (), directives)
    include_folder = choose_include_folder(cluster, directives)
    has_plug_ins = plug_ins.DIRECTIVE in effective_values(node_dir, directives, include_folder)
    python_path = plug_ins.search_path(cluster.python_path if remembers and has_plug_ins else ())
    return ServerCommand(find_server(request.server), directives, settings, python_path, include_folder)


def require_in_effect(request: UpRequest, cluster: LocalCluster, command: ServerCommand) -> None:
    """Raise CliError if the nodes of a running cluster were not started as `request` asks."""
    values = effective_values(_first_node_dir(Path(cluster.directory), cluster), ())
    has_other_directives = not are_same(command.directives, cluster.directives)
    timeout = request.node_timeout
    has_other_timeout = timeout is not None and values.get(NODE_TIMEOUT) != str(timeout)
    has_other_host = request.host not in (None, cluster.listens_on)
    has_other_program = request.server is not None and tuple(command.program) != cluster.program
    if has_other_directives or has_other_timeout or has_other_host or has_other_program:
        raise CliError(
            f"the {cluster.kind} is running with other directives, another --host or another --server; "
            f"to change them, first run shoal down --dir {shlex.quote(cluster.directory)}"
        )


def _first_node_dir(directory: Path, cluster: LocalCluster) -> Path:
    return node_directory(directory, cluster.ports[0])


def find_server(given: str | None) -> list[str]:
    """The command that runs a server: as given, from SHOAL_SERVER, or the one installed with this tool."""
    named = given or os.environ.get("SHOAL_SERVER")
    if named:
        # Resolved here because each node runs in a directory of its own.
        found = shutil.which(named)
        if found is None:
            raise CliError(f"there is no program {named}; correct --server or SHOAL_SERVER")
        return [str(Path(found).absolute())]
    return own_server()
