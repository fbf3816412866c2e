"""The connection of `shoal cli`. It logs in, reconnects and follows redirects."""

from __future__ import annotations

from argparse import Namespace
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from shoal.cli.console.output import escape
from shoal.cli.console.terminal import ask_password, print_stderr
from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.local.membership import read_membership, seed_addresses
from shoal.cli.local.ports import plain_port
from shoal.cli.local.selection import to_connect
from shoal.cli.local.state import LocalCluster, load_state
from shoal.cli.local.target import apply_target_seeds
from shoal.cli.network.addresses import DEFAULT_PORT, LOCAL_HOST, Address, parse_address
from shoal.cli.network.blocking import BlockingClient, Command, Frame
from shoal.cli.shell.shards import (
    READS_ALL_KEYS,
    Shard,
    is_for_all_shards,
    note_other_databases,
    open_shards,
    run_on_shards,
)
from shoal.cli.tls_choice import choose_tls

_MAX_REDIRECTS = 16
_ONLY_DATABASE_0 = b"ERR SELECT is not allowed in cluster mode"
_DEFAULT_ADDRESS = Address(LOCAL_HOST, DEFAULT_PORT)


class Session:
    """Remembers the login, the protocol and the database, and restores them on each new connection."""

    def __init__(self, options: Namespace) -> None:
        options.seeds = _given_addresses(options)
        apply_target_seeds(options)
        server = None if options.seeds else to_connect()
        self._local = local = server.cluster if server else None
        self._candidates = seed_addresses(local) if local else options.seeds or [_DEFAULT_ADDRESS]
        self._cluster_seeds = self._candidates if local and not local.standalone else []
        self._follows = options.follow or local is not None
        self._tls = choose_tls(options)
        self._timeout: float | None = options.timeout
        self._client: BlockingClient | None = None
        self._database: int = options.database or 0
        self._has_chosen_database = options.database is not None
        self._uses_plain_port = False
        self._is_in_transaction = False
        self._greetings: dict[bytes, Command] = {}
        if password := ask_password("") if options.askpass else options.password:
            self._greetings[b"AUTH"] = (
                ("AUTH", options.user, password) if options.user else ("AUTH", password)
            )
        if options.resp3:
            self._greetings[b"HELLO"] = ("HELLO", 3)

    @property
    def prompt(self) -> str:
        if self._client is None or self._client.is_closed:
            return "not connected> "
        database = f"[{self._database}]" if self._database else ""
        return escape(f"{self._client.address}{database}{'(TX)' if self._is_in_transaction else ''}> ")

    def connection(self) -> BlockingClient:
        """Return the current connection, or a new one to the first server that accepts it."""
        if self._client is not None and not self._client.is_closed:
            return self._client
        for address in self._candidates[:-1]:
            with suppress(ConnectionLostError):
                return self._connect(address)
        return self._connect(self._candidates[-1])

    @contextmanager
    def primaries(self) -> Iterator[list[BlockingClient]]:
        """The connections that together reach all keys: to each local primary, or to the named server."""
        if self._cluster_seeds:
            with open_shards(self._cluster_seeds, self._open) as shards:
                self._note_other_databases(shards)
                yield [shard.client for shard in shards]
        else:
            yield [self.connection()]

    def run(self, command: Sequence[bytes]) -> Frame:
        """Send a command and return the first reply. It is never sent again after a lost connection."""
        if self._cluster_seeds and not self._is_in_transaction and is_for_all_shards(command):
            try:
                with open_shards(self._cluster_seeds, self._open) as shards:
                    if command[0].upper() in READS_ALL_KEYS:
                        self._note_other_databases(shards)
                    return run_on_shards(shards, command)
            except ReplyError as error:  # such as NOAUTH
                return Frame("-", str(error).encode())
        client = self.connection()
        for _ in range(_MAX_REDIRECTS):
            client.send(command)
            reply = client.receive()
            while reply.kind == ">" and not command[0].upper().endswith(b"SUBSCRIBE"):
                reply = client.receive()  # skip the invalidations of CLIENT TRACKING
            if command[0].upper() == b"SELECT" and self._turns_to_plain_port(reply, client.address):
                client = self._connect(client.address)
                continue
            target = self._redirect_target(reply, client.address)
            if target is None:
                self._remember(command, reply)
                return reply
            client = self._connect(target)
            if reply.data.startswith(b"ASK"):
                client.call("ASKING")
        raise CliError("the nodes keep redirecting to each other; see shoal check")

    def close(self) -> None:
        if self._client is not None:
            self._client.close()

    def _connect(self, address: Address | str) -> BlockingClient:
        self.close()
        self._is_in_transaction = False
        self._client = self._open(address)
        return self._client

    def _open(self, address: Address | str, timeout: float | None = None) -> BlockingClient:
        client = self._log_in(address, timeout)
        if self._local and _is_stranger(client, self._local):
            client.close()
            raise ConnectionLostError(f"node {address} is not running, and another server uses its port")
        if self._uses_plain_port and (entry := self._plain_address(address)):
            client.close()
            client = self._log_in(entry, timeout)
        if self._database:
            client.send(("SELECT", self._database))
            if (reply := client.receive()).is_error:
                client.close()
                if self._turns_to_plain_port(reply, address):
                    return self._open(address, timeout)
                raise CliError(f"cannot select database {self._database}: {reply.text}")
        return client

    def _log_in(self, address: Address | str, timeout: float | None) -> BlockingClient:
        client = BlockingClient(address, timeout=timeout, connect_timeout=self._timeout, tls=self._tls)
        for name, greeting in sorted(self._greetings.items()):
            client.send(greeting)
            if (reply := client.receive()).is_error:  # as in redis-cli, the command still runs
                print_stderr(f"{name.decode()} failed: {escape(reply.text)}")
        return client

    def _plain_address(self, node: Address | str) -> Address | None:
        if self._local is None or not isinstance(node, Address) or node.port not in self._local.ports:
            return None
        return Address(node.host, port) if (port := plain_port(self._local, node.port)) else None

    def _turns_to_plain_port(self, reply: Frame, node: Address | str) -> bool:
        """Once the local cluster refuses a database, use its plain ports. They also cover all shards."""
        is_refused = reply.is_error and reply.data == _ONLY_DATABASE_0 and not self._is_in_transaction
        if not is_refused or self._uses_plain_port or self._plain_address(node) is None:
            return False
        self._uses_plain_port, self._cluster_seeds = True, []
        return True

    def _note_other_databases(self, shards: Sequence[Shard]) -> None:
        if not self._has_chosen_database:
            note_other_databases(shards)

    def _redirect_target(self, reply: Frame, current: Address | str) -> Address | None:
        """A transaction is not redirected, because the command would run outside of it."""
        if not (self._follows and reply.is_error) or self._is_in_transaction:
            return None
        match reply.text.split():
            case ["MOVED" | "ASK", _, endpoint]:
                if endpoint.rfind(":") == 0:  # only a port, on the same host
                    endpoint = (current.host if isinstance(current, Address) else LOCAL_HOST) + endpoint
                with suppress(ValueError):
                    return parse_address(endpoint)
        return None

    def _remember(self, command: Sequence[bytes], reply: Frame) -> None:
        name = command[0].upper()
        if name in (b"EXEC", b"DISCARD", b"RESET"):
            self._is_in_transaction = False
        if reply.is_error or self._is_in_transaction:
            return
        if name == b"MULTI":
            self._is_in_transaction = True
        elif name == b"SELECT" and command[-1].isdigit():
            self._database, self._has_chosen_database = int(command[-1]), True
        elif name in (b"AUTH", b"HELLO") and len(command) > 1:
            self._greetings[name] = command
        elif name == b"RESET":
            self._database, self._greetings = 0, {}


def _is_stranger(client: BlockingClient, local: LocalCluster) -> bool:
    """Whether another server answers on a node's port. Redirects and new connections can lead there."""
    address, directory = client.address, Path(local.directory)
    if not isinstance(address, Address) or address not in local.addresses:
        return False
    current = load_state(directory) or local  # the node may have been restarted since
    if any(cluster.process_of(address.port).is_alive() for cluster in (local, current)):
        return False
    client.send(("CLUSTER", "MYID"))  # or started by hand
    return client.receive().text != read_membership(directory, current).ids.get(address.port)


def _given_addresses(options: Namespace) -> Sequence[Address | str]:
    if options.socket:
        return [options.socket]
    seeds = options.seeds or ([_DEFAULT_ADDRESS] if options.host or options.port else [])
    return [Address(options.host or seed.host, options.port or seed.port) for seed in seeds]
