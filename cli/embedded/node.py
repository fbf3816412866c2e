"""`shoal.Node`: one server process."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from shoal.cli.embedded.errors import require_redis_py
from shoal.cli.embedded.process import NodeProcess
from shoal.cli.local.state import read_log
from shoal.cli.network.addresses import LOCAL_HOST

if TYPE_CHECKING:
    import redis
    import redis.asyncio


def login_in_url(password: str | None) -> str:
    return f":{quote(password, safe='')}@" if password else ""


class Node:
    """One process of a `Server` or a `Cluster`, which create it. It keeps its address when it restarts."""

    def __init__(self, process: NodeProcess) -> None:
        self._process = process

    def __repr__(self) -> str:
        return f"<shoal.Node {self._process}>"

    @property
    def host(self) -> str:
        """The loopback address."""
        self._reveal()
        return LOCAL_HOST

    @property
    def port(self) -> int:
        """The TCP port, or 0 on a Unix socket."""
        return self._reveal().port

    @property
    def plain_port(self) -> int:
        """The port for clients without cluster support, or 0 without `plain=True`."""
        return self._reveal().plain_port

    @property
    def url(self) -> str:
        """`redis://HOST:PORT` or `unix://PATH`, with the password if there is one."""
        address = self._reveal().address
        login = login_in_url(self._process.password)
        return f"unix://{login}{quote(address)}" if isinstance(address, str) else f"redis://{login}{address}"

    @property
    def id(self) -> str:
        """The node's id in its cluster. It is empty outside a cluster."""
        return self._process.id

    @property
    def pid(self) -> int | None:
        """The process id, or None while the node is not running."""
        return self._process.pid

    def client(self, **options: Any) -> redis.Redis:
        """Return a new redis-py client for this node alone. The options are those of `redis.Redis`."""
        require_redis_py()
        import redis

        return redis.Redis(**self._with_address(options))

    def async_client(self, **options: Any) -> redis.asyncio.Redis:
        """Like `client`, for asyncio."""
        require_redis_py()
        import redis.asyncio

        return redis.asyncio.Redis(**self._with_address(options))

    def log(self) -> str:
        """Return the node's log."""
        return read_log(self._process.node_dir)

    def _reveal(self) -> NodeProcess:
        """Return the process, and note that clients may know its address. The pytest plugin checks that."""
        self._process.is_address_known = True
        return self._process

    def _with_address(self, options: dict[str, Any]) -> dict[str, Any]:
        address = self._reveal().address
        place = (
            {"unix_socket_path": address}
            if isinstance(address, str)
            else {"host": LOCAL_HOST, "port": self.port}
        )
        return {**place, "password": self._process.password, **options}
