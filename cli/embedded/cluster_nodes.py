"""What `shoal.Cluster` and `shoal.SingleShard` share: their nodes, roles and faults."""

from __future__ import annotations

import secrets
import warnings
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from shoal.cli.embedded.clock import wait_until_ok
from shoal.cli.embedded.directives import Config
from shoal.cli.embedded.errors import Error
from shoal.cli.embedded.group import NodeGroup, PathName
from shoal.cli.embedded.health import find_problem, read_view, wait_for_replicas
from shoal.cli.embedded.isolation import administrator
from shoal.cli.embedded.node import Node, tcp_url
from shoal.cli.embedded.process import NodeProcess
from shoal.cli.embedded.scaling import REPLICAS_VOTE
from shoal.cli.embedded.snapshots import SnapshotContents, all_commands
from shoal.cli.local.shared_port import sharing_variables
from shoal.cli.network.addresses import LOCAL_HOST, Address
from shoal.cli.network.blocking import Command
from shoal.cli.supervisor.ports import reserve_port
from shoal.cli.topology.databases import FIRST_DATABASE, PLAIN_DIRECTIVES, PLAIN_PORT, PLAIN_TLS_PORT
from shoal.cli.topology.info_fields import keys_by_database
from shoal.cli.topology.slot_plans import SAFE_PRIMARIES, durable_replicas
from shoal.cli.topology.views import NodeEntry, own_entry
from shoal.cluster.slots import home_slot, key_slot

if TYPE_CHECKING:
    import redis
    import redis.asyncio

WAIT_SECONDS = 60.0
MAX_NODES = 1000
_DEFAULTS: Config = {
    "save": "",
    # Or a restarted node would load the data of its last full sync.
    "rdb-del-sync-files": True,
    "cluster-enabled": True,
    "cluster-node-timeout": 2000,
    # A node changes its shard only if the test asks for it.
    "cluster-allow-replica-migration": False,
}


class FixedPorts(NamedTuple):
    """The ports that a cluster must use. 0 stands for any free port."""

    first_node: int = 0
    proxy: int = 0
    """The port of `stable_url`."""
    primary_endpoint: int = 0
    """The port of `SingleShard.primary_url`."""


class ClusterNodes(NodeGroup):
    """The roles and faults that `Cluster` and `SingleShard` share."""

    def __init__(
        self,
        primaries: int,
        replicas: int,
        witnesses: int,
        password: str | None,
        config: Config | None,
        snapshot: PathName | None,
        *,
        plain: bool,
        durable: bool,
        follow_clock: bool,
        tls: bool,
    ) -> None:
        if durable and replicas < 1:
            raise ValueError("durable mode needs a replica")
        if primaries < 1 or replicas < 0 or primaries * (replicas + 1) > MAX_NODES:
            raise ValueError(f"a cluster cannot have {primaries} primaries with {replicas} replicas each")
        if not 0 <= witnesses <= MAX_NODES:
            raise ValueError(f"a cluster cannot have {witnesses} witnesses")
        if plain and PLAIN_PORT in map(str.lower, config or {}):
            raise ValueError(f"config cannot set {PLAIN_PORT}; each node gets a free port")
        if durable:
            config = {"cluster-durable-replicas": durable_replicas(replicas), **(config or {})}
        super().__init__(password, config, snapshot, follow_clock=follow_clock, tls=tls)
        self._is_plain = plain
        self._fixed_ports = FixedPorts()
        self._shared_port = 0
        self._secret: Config = {}
        self._primary_count = primaries
        self._replica_count = replicas
        self._data_node_count = primaries * (replicas + 1)
        self._witness_count = witnesses

    # --- the plain port ----------------------------------------------------------------------------

    @property
    def plain_node(self) -> Node:
        """The proxy node of `plain_url` and `plain_client`: one that is up and least cut off.

        At the start, that is the last node, and so a replica if there are any.
        """
        if not self._is_plain:
            raise Error(f"this {type(self).__name__} has no plain ports; create it with plain=True")
        return self._least_affected(sorted(self._processes, key=lambda each: self._distance(each.plain_port)))

    def plain_url(self, db: int = FIRST_DATABASE) -> str:
        """Return the URL of a database for any client, with any password and certificates.

        It needs `plain=True`. A client stays connected to `plain_node`, which acts as a proxy. That hides a
        failover, or the database's migration to another shard: the client keeps its connection and its
        scripts. It gets no answer while its own node is down. To reconnect to another node, use `stable_url`.
        """
        node = self.plain_node
        return self._url_through(node, node.plain_port, db)

    def stable_url(self, db: int = FIRST_DATABASE) -> str:
        """Like `plain_url`, but it outlives any node: each new connection goes to the `plain_node`.

        That node is a proxy, which hides a failover. `SingleShard.primary_url` shows one.
        """
        return self._url_through(self.plain_node, self._shared_port, db)

    def plain_client(self, db: int = FIRST_DATABASE, **options: Any) -> redis.Redis:
        """Return a new redis-py client without cluster support, which you close.

        It connects to `plain_url`. The options are those of `redis.Redis`.
        """
        node = self.plain_node
        return node.client(**{"port": node.plain_port, "db": db, **options})

    def async_plain_client(self, db: int = FIRST_DATABASE, **options: Any) -> redis.asyncio.Redis:
        """Like `plain_client`, for asyncio."""
        node = self.plain_node
        return node.async_client(**{"port": node.plain_port, "db": db, **options})

    # --- roles -------------------------------------------------------------------------------------

    @property
    def primaries(self) -> tuple[Node, ...]:
        """The nodes that are primaries now, except those that are killed or paused."""
        return tuple(node for node, entry in self._own_entries().items() if entry.is_primary)

    @property
    def replicas(self) -> tuple[Node, ...]:
        """The nodes that are replicas now, except those that are killed or paused."""
        return tuple(node for node, entry in self._own_entries().items() if not entry.is_primary)

    def primary_of(self, key: str | bytes) -> Node:
        """Return the primary that owns a key's slot. One that is down owns it until a replica takes over.

        This answers for database 0, and warns if only another database has the key.
        """
        owner = self._owner_of(slot_of(key))
        if self._is_plain and self._primary_count > 1 and (db := self._database_elsewhere(key, owner)):
            warnings.warn(
                f"primary_of answers for database 0, but {key!r} is in database {db} on another node;"
                f" use primary_of_database({db})",
                stacklevel=2,
            )
        return owner

    def _database_elsewhere(self, key: str | bytes, owner: Node) -> int:
        """Return a database above 0 that has the key on another node, or 0 if `owner` or nobody has it."""
        if find_problem(self._processes):  # the commands might wait for a failover
            return 0
        holders = {}
        with suppress(Error):
            for node in self.primaries:
                process = self._process_of(node)
                for db in keys_by_database(process.info("INFO", "keyspace")):
                    question: list[Command] = [("SELECT", db), ("EXISTS", key)]
                    if (db or node is owner) and process.call_many(question, plain=True)[1].integer:
                        holders[node] = db
            return 0 if owner in holders else min(holders.values(), default=0)
        return 0

    def primary_of_database(self, db: int = FIRST_DATABASE) -> Node:
        """Like `primary_of`, for all keys of a database above 0."""
        return self._owner_of(self._home_slot_of(db))

    def _home_slot_of(self, db: int) -> int:
        """Return the home slot of a database: the slot whose owner stores all its keys."""
        state = self._process_of(self.plain_node).info("CLUSTER", "INFO")
        databases = int(state.get("cluster_databases", 1))
        if not 0 < db < databases:
            raise ValueError(f"only the databases from 1 to {databases - 1} live on one shard, not {db}")
        return home_slot(db)

    def _owner_of(self, slot: int) -> Node:
        """Return the node that has the slot with the greatest config epoch, in any running node's view."""
        nodes = {node.id: node for node in self.nodes}
        entries = (
            entry for process in self._processes if process.is_responsive for entry in read_view(process)
        )
        claims = [entry for entry in entries if entry.slot_bits >> slot & 1 and entry.id in nodes]
        if not claims:
            raise Error(f"no running node knows the owner of slot {slot}")
        return nodes[max(claims, key=lambda entry: entry.config_epoch).id]

    def replicas_of(self, primary: Node) -> tuple[Node, ...]:
        """Return the replicas of a primary, except those that are killed or paused."""
        primary_id = self._process_of(primary).id
        return tuple(node for node, entry in self._own_entries().items() if entry.primary_id == primary_id)

    # --- faults ------------------------------------------------------------------------------------

    def kill(self, node: Node) -> None:
        """Crash a node. It refuses connections until `restart`, and the cluster notices that at once.

        The node first sends its acknowledged writes to its connected replicas. To lose a write, cut the
        primary off with `partition` before that write.
        """
        self._disturb(node).crash()

    def restart(self, node: Node) -> None:
        """Start a node again with its address, its id and its files. A running node is killed first."""
        self._disturb(node).restart()

    def pause(self, node: Node) -> None:
        """Make a node hang until `resume`. Connections stay open, but get no replies.

        The cluster notices it only after the node timeout.
        """
        self._disturb(node).set_paused(True)

    def resume(self, node: Node) -> None:
        """End a node's pause."""
        self._process_of(node).set_paused(False)

    def partition(self, a: Node | Iterable[Node], b: Node | Iterable[Node] | None = None, /) -> None:
        """Cut the bus, replication and forwarding between two sides until `heal`. Clients reach both.

        Each side is one node or several. By default, `b` is all other nodes. Partitions add up.
        The cluster notices one only after the node timeout.
        MIGRATE and searches of all shards are not affected.
        """
        left = self._side(a)
        right = set(self._processes) - left if b is None else self._side(b)
        if not left or not right or left & right:
            raise ValueError("a partition needs two sides, and no node can be on both")
        self._needs_rebuild = True
        for one, other in product(left, right):
            one.unreachable.add(other)
            other.unreachable.add(one)
        for process in left | right:
            process.apply()

    def heal(self) -> None:
        """End all partitions."""
        for process in self._processes:
            process.unreachable.clear()
            process.apply()

    def failover(self, node: Node, *, timeout: float = WAIT_SECONDS) -> Node:
        """Promote a replica without losing a write, wait until the cluster is ok, and return the replica.

        `node` is the replica, or its primary.
        """
        if own_entry(read_view(self._process_of(node))).is_primary:
            replicas = self.replicas_of(node)
            if not replicas:
                raise Error(f"{node} has no running replica")
            node = replicas[0]
        replica = self._disturb(node)
        replica.call("CLUSTER", "FAILOVER")

        def problem() -> str:
            is_promoted = own_entry(read_view(replica)).is_primary
            return find_problem(self._processes) if is_promoted else f"{replica} is still a replica"

        wait_until_ok(problem, timeout)
        return node

    def wait_ok(self, timeout: float = WAIT_SECONDS) -> None:
        """Wait until running primaries serve all slots, the nodes agree, and their replicas are connected.

        Nodes that are killed, paused or cut off from the majority do not count. After `timeout` seconds, this
        raises `Error` with the reason.
        """
        processes = self._processes
        wait_until_ok(lambda: find_problem(processes), timeout)

    # --- internals ---------------------------------------------------------------------------------

    def _own_entries(self) -> dict[Node, NodeEntry]:
        """Read each responsive node's own line of CLUSTER NODES. Witnesses are left out."""
        data_nodes = self._processes[: len(self._processes) - self._witness_count]
        responsive = (process for process in data_nodes if process.is_responsive)
        return {self._nodes[process]: own_entry(read_view(process)) for process in responsive}

    def _process_of(self, node: Node) -> NodeProcess:
        if node not in self.nodes:
            raise ValueError(f"{node!r} is not a node of this cluster")
        return self._processes[self.nodes.index(node)]

    def _url_through(self, node: Node, port: int, db: int) -> str:
        """Return the URL of a port that leads to this node, which may have clients from now on."""
        process = self._process_of(node)
        process.is_address_known = True
        return tcp_url(process, port, db)

    def _side(self, nodes: Node | Iterable[Node]) -> set[NodeProcess]:
        return set(map(self._process_of, [nodes] if isinstance(nodes, Node) else nodes))

    def _disturb(self, node: Node) -> NodeProcess:
        """Return the node's process, and make the next reset rebuild the cluster, as roles may change."""
        process = self._process_of(node)
        self._needs_rebuild = True
        return process

    def _create(self, root: Path, cleanup: ExitStack) -> list[NodeProcess]:
        """Reserve the ports of each node, and choose its directives."""
        count = self._data_node_count + self._witness_count
        plain_ports = self._reserve_plain_ports(count, cleanup) if self._is_plain else [0] * count
        self._secret = {"cluster-secret": secrets.token_hex(24)} if self._password else {}
        processes = []
        for number, plain_port in enumerate(plain_ports):
            own = {}
            if number >= self._data_node_count:
                own["cluster-witness"] = True
            if self._primary_count < SAFE_PRIMARIES <= count:  # the primaries alone have no majority
                own[REPLICAS_VOTE] = True
            port = self._fixed_ports.first_node if number == 0 else 0
            processes.append(self._create_node(root, cleanup, port, plain_port, own))
        return processes

    def _create_node(
        self, root: Path, cleanup: ExitStack, port: int, plain_port: int, own: Config
    ) -> NodeProcess:
        """Configure a node with the `own` directives. The port 0 stands for any free one."""
        port = reserve_port(cleanup, port)
        plain_directive = PLAIN_TLS_PORT if self._uses_tls else PLAIN_PORT
        defaults = {**_DEFAULTS, **self._secret, "cluster-port": reserve_port(cleanup), **own}
        if plain_port:
            defaults |= {**PLAIN_DIRECTIVES, plain_directive: plain_port}
        process = self._new_process(root / str(port), Address(LOCAL_HOST, port), defaults)
        process.plain_port = plain_port
        if plain_port:
            process.variables = sharing_variables(plain_directive, self._shared_port, root)
        return process

    def _reserve_plain_ports(self, count: int, cleanup: ExitStack) -> list[int]:
        """Reserve the shared port, and return a plain port for each node.

        The node whose port is closest to the shared one gets its clients. That must be the last node.
        """
        if self._fixed_ports.proxy:
            self._shared_port = reserve_port(cleanup, self._fixed_ports.proxy)
            ports = [reserve_port(cleanup) for _ in range(count)]
        else:
            ports = sorted(reserve_port(cleanup) for _ in range(count + 1))
            self._shared_port = ports.pop()  # the highest, so that no two nodes are equally close
        return sorted(ports, key=self._distance, reverse=True)

    def _distance(self, plain_port: int) -> int:
        return abs(plain_port - self._shared_port)

    def _bring_up(self) -> None:
        """Wait for the new processes, and join them into a cluster."""
        administer = administrator()  # trio loads while the nodes start
        wait_until_started(self._processes)
        ports = [process.port for process in self._processes]
        administer("form", *self._administrator_login, ports, self._replica_count, self._data_node_count)
        self.wait_ok()
        for process in self._processes:
            process.apply()  # so that `plain_node` has told the others that it is ready

    @property
    def _administrator_login(self) -> tuple[str | None, str, bool]:
        """The password, the group's directory, and whether to use the certificates in it."""
        return self.password, str(self._processes[0].node_dir.parent), self._uses_tls

    def _flush(self) -> None:
        NodeProcess.call_all(self._processes[: self._primary_count], "FLUSHALL")

    def _load(self, contents: SnapshotContents) -> None:
        """Load a snapshot's contents, each key on its owner, and wait for the replicas."""
        primaries = self._processes[: self._primary_count]
        if contents.split_rule and len(primaries) > 1:  # on two shards, it would stop without an error
            raise Error(f"the keys of the compaction rule {contents.split_rule} need one hash tag")
        if self._is_plain:
            primaries[0].call_many(all_commands(contents), plain=True)
        else:
            databases = int(primaries[0].call("CONFIG", "GET", "cluster-databases").items[1].data)
            if (last := max(contents.keys, default=0)) >= databases:
                raise Error(f"it has keys in database {last}, which this cluster lacks; see plain=True")
            primaries[0].call_many(contents.definitions)
            for process in primaries:
                owned = own_entry(read_view(process)).slot_bits
                share = {
                    db: {key: command for key, command in keys.items() if owned >> key_slot(key) & 1}
                    for db, keys in contents.keys.items()
                }
                process.call_many(all_commands(SnapshotContents(contents.functions, [], share)))
        wait_for_replicas(self._processes[: self._data_node_count], WAIT_SECONDS)


def fix_ports(cluster: ClusterNodes, ports: FixedPorts) -> None:
    """Set the ports for the next start. This is a function so that it stays out of the public API."""
    cluster._fixed_ports = ports


def wait_until_started(processes: Sequence[NodeProcess]) -> None:
    for process in processes:
        process.wait_ready()
        process.id = process.call("CLUSTER", "MYID").text


def slot_of(key: str | bytes) -> int:
    return key_slot(key.encode() if isinstance(key, str) else key)
