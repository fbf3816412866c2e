"""The connection of `shoal cli`. It logs in, reconnects and follows redirects."""

from __future__ import annotations

from argparse import Namespace
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from itertools import pairwise
from pathlib import Path

from shoal.cli.console.output import escape
from shoal.cli.console.passwords import PasswordFilter
from shoal.cli.console.terminal import print_stderr
from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.local.current_run import run_folder
from shoal.cli.local.membership import read_membership, seed_addresses
from shoal.cli.local.ports import plain_port
from shoal.cli.local.selection import select_to_connect
from shoal.cli.local.state import LocalCluster, load_state
from shoal.cli.local.target import apply_target_seeds
from shoal.cli.logins import choose_login, url_of
from shoal.cli.network.addresses import DEFAULT_PORT, LOCAL_HOST, Address, is_ip
from shoal.cli.network.blocking import BlockingClient, Command, Frame
from shoal.cli.shell.notes import Notes, is_miss, is_per_node
from shoal.cli.shell.shards import (
    READS_ALL_KEYS,
    Shard,
    is_about_keys,
    is_for_all_shards,
    open_shards,
    run_on_shards,
)
from shoal.cli.shell.slot_map import parse_redirect
from shoal.cli.tls_choice import choose_tls
from shoal.cli.topology.views import is_outside_any_cluster, parse_cluster_nodes
from shoal.support.error_texts import KnownError

_MAX_REDIRECTS = 16
_NOTE_TIMEOUT = 2.0
_DOCS_TIMEOUT = 5.0
_DEFAULT_ADDRESS = Address(LOCAL_HOST, DEFAULT_PORT)


class Session:
    """Remembers the login, the protocol and the database, and restores them on each new connection."""

    def __init__(self, options: Namespace) -> None:
        options.seeds = _given_addresses(options)
        self.as_redis_cli: bool = options.as_redis_cli
        """Whether to leave out what redis-cli lacks: notes and the progress bar."""
        self._names_node = bool(options.seeds)
        apply_target_seeds(options)
        server = None if options.seeds else select_to_connect()
        local = server.cluster if server else None
        self._local = local
        if local is None and not options.seeds:
            options.seeds = [_DEFAULT_ADDRESS]
            self._names_node = True
        self.seeds = seed_addresses(local) if local else options.seeds
        self.notes = Notes(is_enabled=not self.as_redis_cli)
        self._is_cluster = not local.standalone if local else None
        """None until the server has told."""
        self._follows: bool = options.follow or not self._names_node
        self._tls = choose_tls(options)
        self._timeout: float | None = options.timeout or url_of(options).parameters.connect_timeout
        self._client: BlockingClient | None = None
        self._database: int = options.database or 0
        self._has_chosen_database = options.database is not None
        self._has_explained_miss = False
        self.uses_plain_port = False
        self._is_in_transaction = False
        self._handshake: dict[bytes, Command] = {}
        user, password, _ = choose_login(options)
        if password:
            self._handshake[b"AUTH"] = ("AUTH", user, password) if user else ("AUTH", password)
        if options.resp3:
            self._handshake[b"HELLO"] = ("HELLO", 3)

    @property
    def prompt(self) -> str:
        if self._client is None or self._client.is_closed:
            return "not connected> "
        database = f"[{self._database}]" if self._database else ""
        return escape(f"{self._client.address}{database}{'(TX)' if self._is_in_transaction else ''}> ")

    @property
    def login(self) -> list[Command]:
        """The commands that repeat the session's AUTH and HELLO on a new connection."""
        return [command for _, command in sorted(self._handshake.items())]

    def connection(self) -> BlockingClient:
        """Return the current connection, or a new one to the first server that accepts it.

        Of several given addresses, a node that belongs to no cluster is the last choice.
        """
        if self._client is not None and not self._client.is_closed:
            return self._client
        has_choice = self._local is None and len(self.seeds) > 1
        outsiders = []
        failures = []
        for address in self.seeds:
            try:
                client = self._connect(address)
                if not (has_choice and _is_outsider(client)):
                    return client
                outsiders.append(address)
            except ConnectionLostError as failure:
                failures.append(failure)
        if outsiders:
            return self._connect(outsiders[0])
        raise failures[-1]

    def reconnected(self) -> BlockingClient:
        """Like `connection`, but first drop an idle connection that the server has closed."""
        if self.connection().has_input():
            self.close()
        return self.connection()

    def open(self, address: Address | str, timeout: float | None = None) -> BlockingClient:
        """Open another connection with the session's login, protocol and database. The caller closes it."""
        if self._local and isinstance(address, Address):
            address = _local_address(address, self._local)
        client = self._log_in(address, timeout)
        if self._local and _is_other_server(client, self._local):
            client.close()
            raise ConnectionLostError(f"node {address} is not running, and another server uses its port")
        if self.uses_plain_port and (proxy := self._plain_address(address)):
            client.close()
            client = self._log_in(proxy, timeout)
        if self._database:
            client.send(("SELECT", self._database))
            if (reply := client.receive()).is_error:
                client.close()
                if self._turns_to_plain_port(reply, address):
                    return self.open(address, timeout)
                raise CliError(f"cannot select database {self._database}: {reply.text}")
        return client

    def means_all_shards(self) -> bool:
        """Whether the next command is for a whole cluster, because the user named no node."""
        return not self._names_node and not self._is_in_transaction and self._sees_shards()

    @contextmanager
    def primaries(self, *, needs_all_keys: bool) -> Iterator[list[BlockingClient]]:
        """The connections that together reach all keys: to each primary, or to the named server."""
        if self.means_all_shards():
            with open_shards(self.seeds, self.open, needs_all_keys=needs_all_keys) as shards:
                self._note_other_databases(shards)
                yield [shard.client for shard in shards]
        else:
            self._say_one_node("This", self.connection().address)
            yield [self.connection()]

    def run(self, command: Sequence[bytes]) -> Frame:
        """Send a command and return the first reply. It is never sent again after a lost connection."""
        if is_for_all_shards(command) and self.means_all_shards():
            return self._run_on_shards(command)
        self.note_one_node(command, self.connection().address)
        reply = self._run_on_node(command)
        if reply.is_cross_slot and self.means_all_shards():
            return self._run_split(command) or reply
        if is_miss(reply):
            self._explain_miss()
        return reply

    def command_docs(self) -> Frame:
        """Return the reply to COMMAND DOCS, which may be an error.

        It uses another connection, because the session's may be in a transaction, or have its replies off.
        """
        address = self._client.address if self._client else self.connection().address
        with closing(BlockingClient(address, timeout=_DOCS_TIMEOUT, tls=self._tls)) as client:
            for command in self.login:
                client.send(command)
                client.receive()  # the session has reported a failure
            client.send(("COMMAND", "DOCS"))
            return client.receive()

    def note_one_node(self, command: Sequence[bytes], node: Address | str) -> None:
        """Tell the user if a command reaches only one node of the cluster."""
        if is_per_node(command):
            self._say_one_node(command[0].upper().decode(), node)

    def close(self) -> None:
        if self._client is not None:
            self._client.close()

    def _run_on_shards(self, command: Sequence[bytes]) -> Frame:
        """Run a command such as KEYS on all primaries, and merge the replies."""
        try:
            with open_shards(self.seeds, self.open, needs_all_keys=is_about_keys(command)) as shards:
                if command[0].upper() in READS_ALL_KEYS:
                    self._note_other_databases(shards)
                return run_on_shards(shards, command)
        except ReplyError as error:  # such as NOAUTH
            return Frame("-", str(error).encode())

    def _run_on_node(self, command: Sequence[bytes]) -> Frame:
        """Send a command on the current connection, and follow redirects if that is enabled."""
        name = command[0].upper()
        client = self.connection()
        for _ in range(_MAX_REDIRECTS):
            client.send(command)
            reply = client.receive() if name.endswith(b"SUBSCRIBE") else client.receive_reply()
            if name == b"SELECT" and self._turns_to_plain_port(reply, client.address):
                client = self._connect(client.address)
                continue
            redirect = parse_redirect(reply, client.address)
            # A transaction is not redirected, because the command would run outside of it.
            if redirect is None or not self._follows or self._is_in_transaction:
                self._remember(command, reply)
                self._leave_plain_port()
                return reply
            client = self._connect(redirect.target)
            if redirect.is_ask:
                client.call("ASKING")
        raise CliError("the nodes keep redirecting to each other; see shoal check")

    def _run_split(self, command: Sequence[bytes]) -> Frame | None:
        """Run a command slot by slot. Returns None if it cannot be split."""
        # These load the compiled modules, which would slow down every health check.
        from shoal.cli.shell.router import Router
        from shoal.cli.shell.splitting import can_split, run_split

        if command[0].upper() == b"MSET":  # a full shard would refuse only its own part
            self.notes.say(
                "MSET is atomic, so its keys need one hash tag. With --plain, -n 1 takes any keys."
            )
            return None
        if not can_split(command):
            return None
        with closing(Router(self.seeds, self.open)) as router:
            return run_split(router, command)

    def _sees_shards(self) -> bool:
        """Whether the server is in cluster mode. HELLO tells, and no ACL rule can forbid it."""
        if self._is_cluster is None and not self._is_in_transaction:
            client = self.connection()
            client.send(("HELLO",))
            words = [item.data for item in client.receive_reply().items]
            if words:  # otherwise the user may still have to log in
                self._is_cluster = (b"mode", b"cluster") in pairwise(words)
        return bool(self._is_cluster) and not self.uses_plain_port

    def _say_one_node(self, subject: str, node: Address | str) -> None:
        if self._follows and not self.as_redis_cli and self._sees_shards():
            self.notes.say(
                f"{subject} goes only to the node {node}. shoal call sends a command to all nodes."
            )

    def _explain_miss(self) -> None:
        """After the first miss in database 0 of a cluster with plain ports, name the other databases."""
        if self._has_chosen_database or self._has_explained_miss or run_folder():
            return  # in a run, the extra command would be recorded, and could use up a fault
        self._has_explained_miss = True
        if plain := self._plain_address(self.connection().address):
            with suppress(CliError), closing(self._log_in(plain, _NOTE_TIMEOUT)) as client:
                self.notes.other_databases([client])

    def _connect(self, address: Address | str) -> BlockingClient:
        self.close()
        self._is_in_transaction = False
        self._client = self.open(address)
        return self._client

    def _log_in(self, address: Address | str, timeout: float | None) -> BlockingClient:
        """Connect, and repeat the session's AUTH and HELLO."""
        client = BlockingClient(address, timeout=timeout, connect_timeout=self._timeout, tls=self._tls)
        for name, command in sorted(self._handshake.items()):
            client.send(command)
            if (reply := client.receive()).is_error:  # as in redis-cli, the command still runs
                print_stderr(f"{name.decode()} failed: {escape(PasswordFilter().hide(reply.text))}")
        return client

    def _plain_address(self, node: Address | str) -> Address | None:
        """Return the address of a local node's proxy, which serves the databases above 0."""
        if self._local is None or not isinstance(node, Address) or node.port not in self._local.ports:
            return None
        return Address(node.host, port) if (port := plain_port(self._local, node.port)) else None

    def _turns_to_plain_port(self, reply: Frame, node: Address | str) -> bool:
        """Switch to the local cluster's proxies if this reply refuses a database. Returns whether it did."""
        is_refused = reply.is_error and KnownError.ONLY_DATABASE_0.matches(reply.data)
        if not is_refused or self._is_in_transaction:
            return False
        if self.uses_plain_port or self._plain_address(node) is None:
            return False
        self.uses_plain_port = True
        return True

    def _leave_plain_port(self) -> None:
        """Return from the proxy to the nodes once the session is in database 0 again."""
        if self.uses_plain_port and not self._database:
            self.uses_plain_port = False
            self.close()
            self.connection()

    def _note_other_databases(self, shards: Sequence[Shard]) -> None:
        if not self._has_chosen_database:
            self.notes.other_databases(shard.client for shard in shards)

    def _remember(self, command: Sequence[bytes], reply: Frame) -> None:
        """Track the transaction, database and login that a command has changed."""
        name = command[0].upper()
        if name in (b"EXEC", b"DISCARD", b"RESET"):
            self._is_in_transaction = False
        if reply.is_error or self._is_in_transaction:
            return
        if name == b"MULTI":
            self._is_in_transaction = True
        elif name == b"SELECT" and command[-1].isdigit():
            self._database = int(command[-1])
            self._has_chosen_database = True
        elif name in (b"AUTH", b"HELLO") and len(command) > 1:
            self._handshake[name] = command
        elif name == b"RESET":
            self._database = 0
            self._handshake = {}


def _local_address(address: Address, local: LocalCluster) -> Address:
    """Replace the hostname that a local node announces. It may resolve only for other machines."""
    if is_ip(address.host) or address.host == local.host or address.port not in local.ports:
        return address
    unmanaged = read_membership(Path(local.directory), local).unmanaged
    if any(member.port == address.port for member in unmanaged):
        return address
    return Address(local.host, address.port)


def _is_outsider(client: BlockingClient) -> bool:
    """Whether a node has neither slots nor peers. A server that refuses to say is taken for a member."""
    client.send(("CLUSTER", "NODES"))
    reply = client.receive_reply()
    return not reply.is_error and is_outside_any_cluster(parse_cluster_nodes(reply.text))


def _is_other_server(client: BlockingClient, local: LocalCluster) -> bool:
    """Whether another server answers on a node's port. Redirects and new connections can lead there."""
    address = client.address
    directory = Path(local.directory)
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
