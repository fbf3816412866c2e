"""The server that the options of `shoal run` ask for, and how the command and the tool find it."""

from __future__ import annotations

from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from shoal.cli.embedded.cluster import Cluster
from shoal.cli.embedded.cluster_nodes import FixedPorts, fix_ports
from shoal.cli.embedded.exports import read_field
from shoal.cli.embedded.group import processes_of
from shoal.cli.embedded.server import Server
from shoal.cli.embedded.single_shard import SingleShard
from shoal.cli.errors import CliError
from shoal.cli.json_files import write_json
from shoal.cli.local import certificates
from shoal.cli.local.current_run import CACERT_VARIABLE, NODES_LINK, VARIABLE
from shoal.cli.local.directives import NODE_TIMEOUT, lines_of
from shoal.cli.local.input_files import with_absolute_files
from shoal.cli.local.shared_port import PRIMARY_SOCKET_FILE, SOCKET_FILE
from shoal.cli.local.state import NO_PROCESS, STATE_FILE, LocalCluster, node_directory
from shoal.cli.network.addresses import LOCAL_HOST
from shoal.cli.topology.databases import FIRST_DATABASE
from shoal.support.processes import identify

_SET_BY_OPTIONS = ("port", "cluster-port", "unixsocket", "dir", "logfile", "requirepass", "cluster-enabled")


@dataclass(frozen=True, slots=True)
class Request:
    """The options of `shoal run` that describe the server."""

    standalone: bool
    single_shard: bool
    endpoint: str | None
    plain: bool
    durable: bool
    primaries: int | None
    replicas: int | None
    node_timeout: int | None
    port: int
    tls: bool
    password: str | None
    snapshot: str | None
    config: list[str]
    env: list[tuple[str, str]]
    """The name of each extra variable, and the field that it gets."""


class Throwaway:
    """The nodes of a run, and the variables and files that lead to them."""

    def __init__(self, request: Request, folder: Path) -> None:
        self.folder = folder
        self._extra_variables = request.env
        self._is_plain = request.plain or request.endpoint == "proxy"
        self._uses_primary_endpoint = request.single_shard and not self._is_plain
        self.database = FIRST_DATABASE if self._is_plain else 0
        """The database in the URL."""
        self._replicas = 0
        self.group: Server | SingleShard | Cluster
        config = _directives(request, folder)
        options: dict[str, Any] = {
            "tls": request.tls,
            "password": request.password,
            "snapshot": request.snapshot,
            "config": config,
        }
        if request.standalone:
            self.group = Server(port=request.port, **options)
            return
        usual_replicas = 2 if request.durable or request.single_shard else 1
        replicas = usual_replicas if request.replicas is None else request.replicas
        self._replicas = replicas
        options |= {"replicas": replicas, "durable": request.durable, "plain": self._is_plain}
        if request.single_shard:
            self.group = SingleShard(**options)
        else:
            self.group = Cluster(primaries=request.primaries or 3, **options)
        if self._uses_primary_endpoint:
            fix_ports(self.group, FixedPorts(primary_endpoint=request.port))
        elif self._is_plain:
            fix_ports(self.group, FixedPorts(proxy=request.port))
        else:
            fix_ports(self.group, FixedPorts(first_node=request.port))

    @property
    def primaries(self) -> int:
        """The present number of shards."""
        return len(self.group.nodes) // (1 + self._replicas)

    @property
    def url(self) -> str:
        """The value of REDIS_URL, which stays the same after a fault."""
        if self._uses_primary_endpoint and isinstance(self.group, SingleShard):
            return self.group.primary_url()
        if self._is_plain and not isinstance(self.group, Server):
            return self.group.stable_url(self.database)
        return self.group.nodes[0].url

    @property
    def url_port(self) -> int:
        return urlsplit(self.url).port or 0

    def variables(self) -> dict[str, str]:
        """Return the environment variables for the command. Raises ValueError for a bad field of --env."""
        fields = {"REDIS_URL": "url", "REDIS_NODES": "nodes"}
        if self.group.cacert:
            fields[CACERT_VARIABLE] = "cacert"
        fields.update(self._extra_variables)
        return {
            VARIABLE: str(self.folder),
            **({"REDISCLI_AUTH": self.group.password} if self.group.password else {}),
            **{name: read_field(field, self.group, self.url) for name, field in fields.items()},
        }

    def publish(self) -> None:
        """Make the folder look like one of `shoal up`, but keep it out of the user's index."""
        folder = self.folder
        nodes = processes_of(self.group)
        if not (folder / NODES_LINK).exists():
            (folder / NODES_LINK).symlink_to(nodes[0].node_dir.parent)
            socket_file = PRIMARY_SOCKET_FILE if self._uses_primary_endpoint else SOCKET_FILE
            (folder / SOCKET_FILE).symlink_to(folder / NODES_LINK / socket_file)
            if self.group.cacert:
                (folder / certificates.FOLDER).symlink_to(folder / NODES_LINK / certificates.FOLDER)
        for node in nodes:
            if not (link := node_directory(folder, node.port)).is_symlink():
                link.symlink_to(node.node_dir)
        has_shared_port = self._is_plain or self._uses_primary_endpoint
        state = LocalCluster(
            LOCAL_HOST,
            tuple(node.port for node in nodes),
            self.primaries,
            self._replicas,
            formed=True,
            processes=tuple(
                replace(identify(pid), is_asleep=node.is_paused) if (pid := node.pid) else NO_PROCESS
                for node in nodes
            ),
            tls=self.group.cacert is not None,
            standalone=isinstance(self.group, Server),
            plain_port=self.url_port if has_shared_port else 0,
            own_plain_ports=tuple(node.plain_port for node in nodes) if has_shared_port else (),
            has_url_of_database_0=self.database == 0,
        )
        write_json(folder / STATE_FILE, asdict(state))


def _directives(request: Request, folder: Path) -> dict[str, list[str]]:
    """Return the directives for every node: the defaults of a run, overridden by --config."""
    given: dict[str, list[str]] = {}
    for name, arguments in lines_of(with_absolute_files([f"--{line}" for line in request.config], folder)):
        if not arguments:
            raise CliError("--config takes a line of a configuration file, as in: --config 'maxmemory 10mb'")
        if name in _SET_BY_OPTIONS:
            raise CliError(f"shoal run sets {name} itself; see shoal run --help")
        if name in given:
            raise CliError(
                f"--config has {name} twice; put both into a file, and give --config 'include FILE'"
            )
        given[name] = arguments
    # As with `shoal up`, a node that is stopped keeps its data, and so does a durable one that is killed.
    defaults = {"shutdown-on-sigterm": ["save"]}
    if request.durable:
        defaults["appendonly"] = ["yes"]
    if request.node_timeout:
        defaults[NODE_TIMEOUT] = [str(request.node_timeout)]
    return defaults | given
