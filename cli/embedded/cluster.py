"""`shoal.Cluster`: a cluster with faults on request."""

from __future__ import annotations

import secrets
import warnings
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from shoal.cli.embedded.clock import wait_until_ok
from shoal.cli.embedded.directives import Config
from shoal.cli.embedded.errors import Error, require_redis_py
from shoal.cli.embedded.group import NodeGroup, PathName
from shoal.cli.embedded.health import find_problem, read_view, wait_for_replicas
from shoal.cli.embedded.isolation import administrator
from shoal.cli.embedded.node import Node, login_options, tcp_url
from shoal.cli.embedded.process import REPLY_TIMEOUT, NodeProcess
from shoal.cli.embedded.snapshots import SnapshotContents, all_commands
from shoal.cli.local.shared_port import sharing_variables
from shoal.cli.network.addresses import LOCAL_HOST, Address
from shoal.cli.network.blocking import Command
from shoal.cli.supervisor.ports import reserve_port
from shoal.cli.topology.databases import FIRST_DATABASE, PLAIN_DIRECTIVES, PLAIN_PORT, PLAIN_TLS_PORT
from shoal.cli.topology.info_fields import keys_by_database
from shoal.cli.topology.slot_plans import SAFE_PRIMARIES, durable_replicas
from shoal.cli.topology.views import NodeEntry, own_entry
from shoal.cluster.slots import SLOT_COUNT, home_slot, key_slot

if TYPE_CHECKING:
    import redis
    import redis.asyncio

_TIMEOUT = 60.0
_MAX_NODES = 1000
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
        if primaries < 1 or replicas < 0 or primaries * (replicas + 1) > _MAX_NODES:
            raise ValueError(f"a cluster cannot have {primaries} primaries with {replicas} replicas each")
        if not 0 <= witnesses <= _MAX_NODES:
            raise ValueError(f"a cluster cannot have {witnesses} witnesses")
        if plain and PLAIN_PORT in map(str.lower, config or {}):
            raise ValueError(f"config cannot set {PLAIN_PORT}; each node gets a free port")
        if durable:
            config = {"cluster-durable-replicas": durable_replicas(replicas), **(config or {})}
        super().__init__(password, config, snapshot, follow_clock=follow_clock, tls=tls)
        self._is_plain = plain
        self._fixed_ports = FixedPorts()
        self._shared_port = 0
        self._primary_count = primaries
        self._replica_count = replicas
        self._data_node_count = primaries * (replicas + 1)
        self._witness_count = witnesses

    # --- the plain port ----------------------------------------------------------------------------

    @property
    def plain_node(self) -> Node:
        """The proxy node of `plain_url` and `plain_client`: the last node that is up and least cut off.

        At the start, that is a replica, if there are any.
        """
        if not self._is_plain:
            raise Error(f"this {type(self).__name__} has no plain ports; create it with plain=True")
        return self._least_affected(self._processes[::-1])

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
        owner = self._owner_of(_slot_of(key))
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

    def failover(self, node: Node, *, timeout: float = _TIMEOUT) -> Node:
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

    def wait_ok(self, timeout: float = _TIMEOUT) -> None:
        """Wait until running primaries serve all slots, the nodes agree, and their replicas are connected.

        Nodes that are killed, paused or cut off from the majority do not count. After `timeout` seconds, this
        raises `Error` with the reason.
        """
        processes = self._processes
        wait_until_ok(lambda: find_problem(processes), timeout)

    # --- internals ---------------------------------------------------------------------------------

    def _own_entries(self) -> dict[Node, NodeEntry]:
        """Read each responsive node's own line of CLUSTER NODES. Witnesses are left out."""
        responsive = (
            process for process in self._processes[: self._data_node_count] if process.is_responsive
        )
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
        plain_directive = PLAIN_TLS_PORT if self._uses_tls else PLAIN_PORT
        secret = {"cluster-secret": secrets.token_hex(24)} if self._password else {}
        processes = []
        for number, plain_port in enumerate(plain_ports):
            port = reserve_port(cleanup, self._fixed_ports.first_node if number == 0 else 0)
            defaults = {**_DEFAULTS, **secret, "cluster-port": reserve_port(cleanup)}
            if number >= self._data_node_count:
                defaults["cluster-witness"] = True
            if self._primary_count < SAFE_PRIMARIES <= count:  # the primaries alone have no majority
                defaults["cluster-replicas-vote"] = True
            if plain_port:
                defaults |= {**PLAIN_DIRECTIVES, plain_directive: plain_port}
            process = self._new_process(root / str(port), Address(LOCAL_HOST, port), defaults)
            process.plain_port = plain_port
            if plain_port:
                process.variables = sharing_variables(plain_directive, self._shared_port, root)
            processes.append(process)
        return processes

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
        return sorted(ports, key=lambda port: abs(port - self._shared_port), reverse=True)

    def _bring_up(self) -> None:
        """Wait for the new processes, and join them into a cluster."""
        administer = administrator()  # trio loads while the nodes start
        for process in self._processes:
            process.wait_ready()
            process.id = process.call("CLUSTER", "MYID").text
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
        wait_for_replicas(self._processes[: self._data_node_count], _TIMEOUT)


class Cluster(ClusterNodes):
    """A cluster of child processes on free ports. They never outlive the program that started them.

    Use it in a `with` or `async with` statement, or call `start` and `stop`. A fault applies when its method
    returns. Call `wait_ok` to wait for the cluster's reaction.

    The nodes have `cluster-node-timeout 2000`, `cluster-allow-replica-migration no` and no `save` rules.
    `config` can change all three.

    Args:
        primaries: The number of shards. An automatic failover needs three nodes in all.
        replicas: The number of replicas of each primary.
        durable: Whether a write is acknowledged only once half of the replicas have it.
        plain: Whether each node also has a port for clients without cluster support, as with
            `shoal up --plain`. See `plain_url`.
        tls: Whether all connections use TLS, with generated certificates. See `cacert`.
        password: The password of the default user.
        config: Directives for every node, such as `{"cluster-node-timeout": 500}`. A value is a string,
            an integer, a boolean, a path, or a list for several arguments.
        snapshot: An RDB file, or a folder of `shoal backup`, to start from. `reset` returns to it, and
            nothing changes it.
        follow_clock: Whether the time is this program's, which freezegun or time-machine may fake.
    """

    def __init__(
        self,
        *,
        primaries: int = 3,
        replicas: int = 1,
        durable: bool = False,
        plain: bool = False,
        tls: bool = False,
        password: str | None = None,
        config: Config | None = None,
        snapshot: PathName | None = None,
        follow_clock: bool = False,
    ) -> None:
        super().__init__(
            primaries,
            replicas,
            0,
            password,
            config,
            snapshot,
            plain=plain,
            durable=durable,
            follow_clock=follow_clock,
            tls=tls,
        )

    def client(self, **options: Any) -> redis.RedisCluster:
        """Return a new redis-py cluster client, which you close.

        The options are those of `redis.RedisCluster`.
        """
        require_redis_py()
        import redis

        return redis.RedisCluster(**self._with_address(options))

    def async_client(self, **options: Any) -> redis.asyncio.RedisCluster:
        """Like `client`, for asyncio."""
        require_redis_py()
        import redis.asyncio

        return redis.asyncio.RedisCluster(**self._with_address(options))

    def reshard(
        self,
        *,
        to: Node,
        slots: Iterable[int] = (),
        keys: Iterable[str | bytes] = (),
        databases: Iterable[int] = (),
    ) -> None:
        """Move slots, the slots of keys, and whole databases to a primary. Waits until the cluster is ok.

        The slots move atomically, so clients only get MOVED. For ASK and TRYAGAIN, see `migrating`.
        """
        if isinstance(keys, str | bytes) or isinstance(slots, int) or isinstance(databases, int):
            raise TypeError('slots, keys and databases are collections, such as range(100) or ["key"]')
        wanted = sorted({*slots, *map(_slot_of, keys), *map(self._home_slot_of, databases)})
        if not wanted or wanted[0] < 0 or wanted[-1] >= SLOT_COUNT:
            raise ValueError(f"give keys, databases, or slots from 0 to {SLOT_COUNT - 1}")
        self._require_full_connectivity()
        target = self._disturb(to)
        self.wait_ok()
        administer = administrator()
        administer("move_slots", *self._administrator_login, target.port, target.id, wanted)
        self.wait_ok()

    @contextmanager
    def migrating(self, *keys: str | bytes) -> Iterator[Node]:
        """Hold the slot of these keys in mid-migration to another primary, which the `with` block gets.

        These keys have moved, so commands for them get ASK. The slot's other keys have not, so a command
        with keys of both kinds gets TRYAGAIN. The keys are those of database 0, and need not exist.

        The end of the block completes the migration, so end any pause or partition before it.
        """
        if not all(isinstance(key, str | bytes) for key in keys):
            raise TypeError('each key is an argument, as in migrating("{a}:1", "{a}:2")')
        slots = set(map(_slot_of, keys))
        if len(slots) != 1:
            raise ValueError("give one key, or several with the same hash tag")
        (slot,) = slots
        self._require_full_connectivity()
        self.wait_ok()
        if self._importer_of(slot):
            raise Error(f"slot {slot} is migrating already")
        source = self._owner_of(slot)
        target = next((node for node in self.primaries if node is not source), None)
        if target is None:
            raise Error("a migration needs a second primary")
        try:
            _open_slot(slot, self._disturb(source), self._disturb(target), keys)
            yield target
        except BaseException:
            with suppress(Error):  # it would hide the test's own failure
                self._complete_migration(slot)
            raise
        self._complete_migration(slot)

    def _complete_migration(self, slot: int) -> None:
        """Move the rest of an open slot. Its target may have failed over, or a reset may have closed it."""
        self.wait_ok()
        if target := self._importer_of(slot):
            self.reshard(to=target, slots=[slot])

    def _importer_of(self, slot: int) -> Node | None:
        """Return the primary that is importing a slot."""
        for node, entry in self._own_entries().items():
            if entry.is_primary and slot in dict(entry.importing):
                return node
        return None

    def _require_full_connectivity(self) -> None:
        if any(process.is_paused or process.unreachable for process in self._processes):
            raise Error("cannot reshard during a pause or a partition")

    def _with_address(self, options: dict[str, Any]) -> dict[str, Any]:
        return {"host": self.host, "port": self.port, **login_options(self._processes[0]), **options}


def fix_ports(cluster: ClusterNodes, ports: FixedPorts) -> None:
    """Set the ports for the next start. This is a function so that it stays out of the public API."""
    cluster._fixed_ports = ports


def _slot_of(key: str | bytes) -> int:
    return key_slot(key.encode() if isinstance(key, str) else key)


def _open_slot(slot: int, source: NodeProcess, target: NodeProcess, keys: Sequence[str | bytes]) -> None:
    """Mark a slot as migrating, and move these of its keys to the target. Raises Error."""
    target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
    try:
        source.call("CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
    except Error:  # for example, it is the home slot of a whole database
        target.call("CLUSTER", "SETSLOT", slot, "STABLE")
        raise
    login = ("AUTH", target.password) if target.password else ()
    timeout_ms = round(REPLY_TIMEOUT * 1000)
    source.call("MIGRATE", LOCAL_HOST, target.port, "", 0, timeout_ms, *login, "KEYS", *keys)
