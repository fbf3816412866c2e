"""`shoal.SingleShard`: one primary that plain clients find through Sentinel, with faults on request."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any

from shoal.cli.embedded.cluster_nodes import ClusterNodes
from shoal.cli.embedded.directives import Config
from shoal.cli.embedded.errors import require_redis_py
from shoal.cli.embedded.group import PathName
from shoal.cli.embedded.node import Node, login_options
from shoal.cli.embedded.process import NodeProcess
from shoal.cli.local.shared_port import primary_endpoint_variables
from shoal.cli.network.blocking import Command
from shoal.cli.supervisor.ports import reserve_port
from shoal.cli.topology.single_shard import DIRECTIVES

if TYPE_CHECKING:
    import redis
    import redis.asyncio


class SingleShard(ClusterNodes):
    """A primary and its replicas, which fail over by themselves. Every node answers as a Sentinel.

    It serves 16 databases to clients without cluster support. It has the life cycle, the default directives
    and the faults of `Cluster`, except `reshard` and `migrating`. `host`, `port` and `url` are those of
    the primary.

    Args:
        replicas: The number of replicas. An automatic failover needs three nodes in all.
        witnesses: The number of nodes that only vote. They come last in `nodes`.
        durable: Whether a write is acknowledged only once half of the replicas have it.
        plain: Whether each node also has a port for clients without Sentinel support. See `plain_url`.
        tls: Whether all connections use TLS, with generated certificates. See `cacert`.
        password: The password of the default user, which clients also need to ask a Sentinel.
        config: Directives for every node, such as `{"cluster-sentinel-name": "jobs"}`. A value is
            a string, an integer, a boolean, a path, or a list for several arguments.
        snapshot: An RDB file, or a folder of `shoal backup`, to start from. `reset` returns to it, and
            nothing changes it.
        follow_clock: Whether the time is this program's, which freezegun or time-machine may fake.
    """

    def __init__(
        self,
        *,
        replicas: int = 2,
        witnesses: int = 0,
        durable: bool = False,
        plain: bool = False,
        tls: bool = False,
        password: str | None = None,
        config: Config | None = None,
        snapshot: PathName | None = None,
        follow_clock: bool = False,
    ) -> None:
        config = {**DIRECTIVES, **(config or {})}
        super().__init__(
            1,
            replicas,
            witnesses,
            password,
            config,
            snapshot,
            plain=plain,
            durable=durable,
            follow_clock=follow_clock,
            tls=tls,
        )
        self._endpoint_port = 0
        self._is_endpoint_used = False

    @property
    def primary(self) -> Node:
        """The current primary. One that is down stays the primary until a replica takes over."""
        return self._owner_of(0)

    def primary_url(self, db: int = 0) -> str:
        """Return a URL that behaves like the primary endpoint of a managed Redis.

        It never changes, and each new connection reaches the primary of that moment, without a proxy. While
        there is no primary, new connections wait. Old connections break after a crash, and their writes get
        READONLY after a failover.

        A newly promoted replica has an empty script cache, so EVALSHA gets NOSCRIPT. As in Redis, a node
        keeps its scripts while it runs, so they are back if it becomes the primary again.

        HELLO and INFO report a standalone server, but CLUSTER and SENTINEL commands work. ACL SETUSER and
        CONFIG SET reach only the current primary, so repeat them on each node.
        """
        self._is_endpoint_used = True
        return self._url_through(self.nodes[0], self._endpoint_port, db)

    @property
    def sentinels(self) -> list[tuple[str, int]]:
        """The host and port of each node, for the Sentinel settings of a client."""
        return [(node.host, node.port) for node in self.nodes]

    @property
    def name(self) -> str:
        """The name under which the Sentinels know the primary."""
        return self._process_of(super()._seed).info("CLUSTER", "INFO")["cluster_sentinel_name"]

    def client(self, **options: Any) -> redis.Redis:
        """Return a new Sentinel client of redis-py, which follows the primary and which you close.

        The options are those of `Sentinel.master_for`. After a lost connection, the client repeats a command
        for ten seconds. A pipeline is not repeated.
        """
        require_redis_py()
        from redis.sentinel import Sentinel

        from shoal.cli.embedded.following_clients import Client

        client: redis.Redis = self._connect(Sentinel, {"redis_class": Client, **options})
        return client

    def async_client(self, **options: Any) -> redis.asyncio.Redis:
        """Like `client`, for asyncio."""
        require_redis_py()
        from redis.asyncio.sentinel import Sentinel

        from shoal.cli.embedded.following_clients import AsyncClient

        client: redis.asyncio.Redis = self._connect(Sentinel, {"redis_class": AsyncClient, **options})
        return client

    def _connect(self, sentinel: Any, options: dict[str, Any]) -> Any:
        login = login_options(self._processes[0])
        # With a timeout, a paused node does not keep the client from asking the next one.
        sentinels = sentinel(self.sentinels, sentinel_kwargs={**login, "socket_timeout": 1})
        return sentinels.master_for(self.name, **{**login, **options})

    def _create(self, root: Path, cleanup: ExitStack) -> list[NodeProcess]:
        self._endpoint_port = reserve_port(cleanup, self._fixed_ports.primary_endpoint)
        processes = super()._create(root, cleanup)
        for process in processes:
            process.variables = {**process.variables, **primary_endpoint_variables(self._endpoint_port, root)}
        return processes

    def _replay_setup(self, process: NodeProcess, command: Command) -> None:
        """Give scripts only to the primary, so that the next failover loses them for `primary_url` again."""
        if self._is_endpoint_used and command[0] == b"SCRIPT":
            process = self._processes[0]
        super()._replay_setup(process, command)

    @property
    def _seed(self) -> Node:
        return self.primary
