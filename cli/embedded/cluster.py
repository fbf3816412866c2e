"""`shoal.Cluster`: a cluster with faults on request."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from shoal.cli.embedded.cluster_nodes import (
    MAX_NODES,
    WAIT_SECONDS,
    ClusterNodes,
    slot_of,
    wait_until_started,
)
from shoal.cli.embedded.directives import Config
from shoal.cli.embedded.errors import Error, public_errors, require_redis_py
from shoal.cli.embedded.group import PathName
from shoal.cli.embedded.isolation import administrator
from shoal.cli.embedded.node import Node, login_options
from shoal.cli.embedded.process import REPLY_TIMEOUT, NodeProcess
from shoal.cli.embedded.scaling import REPLICAS_VOTE, join_shard, let_replicas_vote
from shoal.cli.network.addresses import LOCAL_HOST
from shoal.cli.supervisor.ports import reserve_port
from shoal.cli.topology.slot_plans import SAFE_PRIMARIES
from shoal.cluster.slots import SLOT_COUNT

if TYPE_CHECKING:
    import redis
    import redis.asyncio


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
        wanted = sorted({*slots, *map(slot_of, keys), *map(self._home_slot_of, databases)})
        if not wanted or wanted[0] < 0 or wanted[-1] >= SLOT_COUNT:
            raise ValueError(f"give keys, databases, or slots from 0 to {SLOT_COUNT - 1}")
        self._require_full_connectivity()
        target = self._disturb(to)
        self.wait_ok()
        administer = administrator()
        administer("move_slots", *self._administrator_login, target.port, target.id, wanted)
        self.wait_ok()

    def add_shard(self) -> Node:
        """Start a shard, move its share of the slots to it, and return its primary when the cluster is ok.

        It has as many replicas as the others had at the start, and their users, functions and settings.
        Its nodes come last in `nodes`. Clients keep working, as with `reshard`.
        """
        members = self._require_all_nodes()
        if len(members) + self._replica_count >= MAX_NODES:
            raise Error(f"a cluster cannot have over {MAX_NODES} nodes")
        self._needs_rebuild = True
        shard = self._launch_shard()
        administer = administrator()
        for process in shard:
            administer("copy_settings", *self._administrator_login, members[0].port, process.port)
        join_shard(shard, members, WAIT_SECONDS)
        self.wait_ok()
        administer("fill_shard", *self._administrator_login, members[0].port, shard[0].id)
        self._settle()
        return self._nodes[shard[0]]

    def remove_shard(self, node: Node | None = None) -> None:
        """Move a shard's slots to the others, stop its nodes, and wait until the cluster is ok.

        `node` is any node of the shard. By default, the newest shard goes. Its nodes leave `nodes`, and a
        client that is connected to one, also through `plain_url`, has to connect to another.
        """
        members = self._require_all_nodes()
        shards: dict[str, list[NodeProcess]] = {}
        for each, entry in self._own_entries().items():
            shards.setdefault(entry.primary_id or entry.id, []).append(self._process_of(each))
        primary_id = next(
            each for each in reversed(shards) if node is None or self._process_of(node) in shards[each]
        )
        if len(shards) == 1:
            raise Error("the last shard cannot be removed")
        shard = sorted(shards[primary_id], key=lambda process: process.id == primary_id)
        self._needs_rebuild = True
        for process in shard:
            process.prepare_for_crash()
        seed = next(process for process in members if process not in shard)
        administer = administrator()
        administer("remove_shard", *self._administrator_login, seed.port, [process.id for process in shard])
        self._discard(shard)
        self._settle()

    def _require_all_nodes(self) -> list[NodeProcess]:
        """Wait until the cluster is ok, and return its processes. Raises Error if one has a fault."""
        if not all(process.is_responsive and not process.unreachable for process in self._processes):
            raise Error("cannot add or remove a shard while a node is down, paused or cut off")
        self.wait_ok()
        return self._processes

    def _launch_shard(self) -> list[NodeProcess]:
        """Start the empty nodes of a new shard, with the clock and the faults of the others."""
        model = self._processes[0]
        with public_errors():
            shard = [
                self._create_node(
                    model.node_dir.parent, self._cleanup, 0, self._reserve_further_plain_port(), {}
                )
                for _ in range(1 + self._replica_count)
            ]
        for process in shard:
            self._cleanup.callback(process.kill)
            process.clock = model.clock
            process.rules = list(model.rules)
            self._nodes[process] = Node(process)
        NodeProcess.launch_all(shard)
        wait_until_started(shard)
        return shard

    def _reserve_further_plain_port(self) -> int:
        """Return a plain port that does not draw the clients of the shared one, or 0 without `plain`."""
        while self._is_plain:
            port = reserve_port(self._cleanup)
            if self._distance(port) > self._distance(self._process_of(self.plain_node).plain_port):
                return port
        return 0

    def _settle(self) -> None:
        """After a change of the shards, see to it that a failover has its quorum, and wait until ok."""
        processes = self._processes
        if len(self.primaries) < SAFE_PRIMARIES <= len(processes) and REPLICAS_VOTE not in self._directives:
            let_replicas_vote(processes)
        administer = administrator()
        administer("wait_for_voters", *self._administrator_login, [process.port for process in processes])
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
        slots = set(map(slot_of, keys))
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
