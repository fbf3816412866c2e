"""Pipeline requests to the primaries of their slots, and keep their order for each key.

The router works in rounds. It sends a pipeline to each node, and then reads all replies. A request that is
refused with MOVED, ASK, TRYAGAIN or CLUSTERDOWN has not run, and goes into the next round.

The danger is that a node refuses one request, and runs a later one on the same key:

- While a slot migrates, a request with several keys is refused if only some have moved. So it is a barrier:
  the later requests of its slot are held until it has run.
- A retry may arrive just as the node begins to serve the slot. So the first retry of a slot is a barrier too.
- Requests on a single key are pipelined, because a node that redirects one redirects the rest. If it does
  resume in between, as when an outage ends, the overtaken request fails and does not run out of order.

Nothing is sent again after a lost connection, because it may have run.
"""

from __future__ import annotations

import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass

from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.network.addresses import Address
from shoal.cli.network.blocking import BlockingClient, Frame
from shoal.cli.shell.command_keys import SCRIPT_CALLS
from shoal.cli.shell.slot_map import parse_redirect, read_slot_ranges
from shoal.cluster.routing import Refusal
from shoal.cluster.slots import SLOT_COUNT
from shoal.node.resp.writer import encode_commands

NO_SLOT = SLOT_COUNT
"""The slot of a request without known keys. The seed counts as its owner."""
TIMEOUT_SECONDS = 30.0
"""How long a node may be silent, and how long the cluster may refuse all remaining requests."""
_RETRY_SECONDS = 0.05
_TEMPORARY_ERRORS = (b"TRYAGAIN ", b"CLUSTERDOWN ", b"LOADING ")
_ROUTING_ERRORS = {refusal.value for refusal in Refusal}
_OVERTAKEN = Frame("-", b"ERR a refused command was not retried, because a later one on its key has run")

Node = Address | str


@dataclass(slots=True)
class Request:
    """One command, or all commands of a transaction."""

    commands: Sequence[Sequence[bytes]]
    keys: Sequence[bytes]
    slot: int
    is_barrier: bool = False
    """Whether later requests of its slot wait for its reply. Set it if it has several keys."""
    ask_target: Address | None = None
    """Where an ASK has sent the next attempt."""


Result = tuple[Request, list[Frame]]
"""A request, with the reply to each of its commands."""


class Router:
    """Holds the slot map, and a connection to each node that has been needed."""

    def __init__(self, seeds: Sequence[Node], connect: Callable[[Node, float], BlockingClient]) -> None:
        self._seeds = seeds
        self._connect = connect
        self._clients: dict[Node, BlockingClient] = {}
        self._owners = [seeds[0]] * (SLOT_COUNT + 1)
        self._next_round: defaultdict[Node, list[Request]] = defaultdict(list)
        self._held: dict[int, deque[Request]] = {}
        """By slot, the requests that wait for an earlier one."""
        self._last_refusal = ""
        self._is_map_stale = True
        self._refresh_owners()

    @property
    def seed(self) -> Node:
        return self._owners[NO_SLOT]

    @property
    def primaries(self) -> list[Node]:
        return list(dict.fromkeys(self._owners[:SLOT_COUNT]))

    def owner_of(self, slot: int) -> Node:
        return self._owners[slot]

    def add(self, request: Request) -> None:
        """Queue a request for `run`."""
        if request.slot in self._held:
            self._held[request.slot].append(request)
            return
        self._next_round[self._owners[request.slot]].append(request)
        if request.is_barrier:
            self._held[request.slot] = deque()

    def run(self) -> Iterator[Result]:
        """Run the queued requests, and yield their results as they arrive. Raises CliError."""
        refused_since = None
        while self._next_round:
            has_advanced = False
            for result in self._run_round():
                has_advanced = True
                yield result
            if self._is_map_stale:
                self._refresh_owners()
            self._release_held()
            if has_advanced:
                refused_since = None
            elif refused_since is None:
                refused_since = time.monotonic()
            elif time.monotonic() - refused_since < TIMEOUT_SECONDS:
                time.sleep(_RETRY_SECONDS)
            else:
                raise CliError(f"gave up after {TIMEOUT_SECONDS:g} s of: {self._last_refusal}")

    def broadcast(self, command: Sequence[bytes]) -> list[Frame]:
        """Run a command on each primary, on the connection that carries its requests."""
        clients = [self._client_of(node) for node in self.primaries]
        for client in clients:
            client.send(command)
        return [client.receive_reply() for client in clients]

    def close(self) -> None:
        """Close the connections. Later requests open new ones."""
        for client in self._clients.values():
            client.close()
        self._clients.clear()

    def _run_round(self) -> Iterator[Result]:
        """Send each node its pipeline, and then yield the results."""
        pipelines = self._next_round
        self._next_round = defaultdict(list)
        sent = []
        for node, requests in pipelines.items():
            try:
                client = self._client_of(node)
            except ConnectionLostError as problem:  # nothing was sent, so a replica can still take over
                self._last_refusal = str(problem)
                for request in requests:
                    request.ask_target = None
                self._hold_for_retry(requests)
                self._is_map_stale = True
            else:
                client.send_bytes(_encode(requests))
                sent.append((client, requests))
        for client, requests in sent:
            yield from self._read_results(client, requests)

    def _read_results(self, client: BlockingClient, requests: Sequence[Request]) -> Iterator[Result]:
        """Yield one pipeline's results, and queue its refused requests for a retry.

        A request fails instead if a later one on the same key has run, since a retry would reorder them.
        """
        refused: dict[int, Request] = {}
        last_run: dict[bytes, int] = {}  # by key, the position of the last request that ran after a refusal
        for position, request in enumerate(requests):
            if request.ask_target is not None:
                client.receive_reply().checked()
            replies = []
            has_error = False
            for _ in request.commands:
                reply = client.receive_reply()
                has_error |= reply.is_error
                replies.append(reply)
            if has_error and self._prepare_retry(request, replies, client.address):
                refused[position] = request
                continue
            if refused and not has_error:
                last_run.update(dict.fromkeys(request.keys, position))
            yield request, replies

        retries = []
        for position, request in refused.items():
            if any(last_run.get(key, 0) > position for key in request.keys):
                yield request, [_OVERTAKEN] * len(request.commands)
            else:
                retries.append(request)
        self._hold_for_retry(retries)

    def _prepare_retry(self, request: Request, replies: Sequence[Frame], sender: Node) -> bool:
        """Note where a refused request goes next. Returns False if its errors are final."""
        if len(replies) > 1 and replies[0].is_error:
            return False  # MULTI failed, so the other commands may have run
        error = next(reply for reply in replies if reply.is_error)
        self._last_refusal = error.text
        request.ask_target = None
        redirect = parse_redirect(error, sender)
        if redirect is None:
            self._is_map_stale |= error.data.startswith(b"CLUSTERDOWN ")  # the node may have left the cluster
            return _is_temporary_refusal(request, error)
        if request.slot != redirect.slot and request.slot != NO_SLOT:
            return False  # the transaction has keys of several nodes
        request.slot = redirect.slot
        if redirect.is_ask:
            request.ask_target = redirect.target
        else:
            self._owners[redirect.slot] = redirect.target
        return True

    def _hold_for_retry(self, requests: Sequence[Request]) -> None:
        """Put requests before those that are held already."""
        for request in reversed(requests):
            self._held.setdefault(request.slot, deque()).appendleft(request)
        for request in requests:
            self._held[request.slot][0].is_barrier = True

    def _release_held(self) -> None:
        """Move each slot's requests into the next round, up to a barrier or a change of node."""
        self._held = {slot: waiting for slot, waiting in self._held.items() if waiting}
        for slot, waiting in self._held.items():
            ask_target = waiting[0].ask_target
            pipeline = self._next_round[ask_target or self._owners[slot]]
            while waiting and waiting[0].ask_target == ask_target:
                request = waiting.popleft()
                pipeline.append(request)
                if request.is_barrier:
                    break

    def _client_of(self, node: Node) -> BlockingClient:
        client = self._clients.get(node)
        if client is not None and client.has_input():  # no reply is due, so the node has closed it
            self._clients.pop(node).close()
        if node not in self._clients:
            self._clients[node] = self._connect(node, TIMEOUT_SECONDS)
        return self._clients[node]

    def _refresh_owners(self) -> None:
        """Read the slot map from the first node that has one. If all refuse, redirects fill the map."""
        self._is_map_stale = False
        for node in dict.fromkeys([self.seed, *self.primaries, *self._seeds]):
            try:
                with closing(self._connect(node, TIMEOUT_SECONDS)) as client:
                    ranges = read_slot_ranges(client)
            except (ConnectionLostError, ReplyError):
                continue
            for first, last, primary in ranges:
                self._owners[first : last + 1] = [primary] * (last + 1 - first)
            if ranges:
                self._owners[NO_SLOT] = node
                return


def _is_temporary_refusal(request: Request, error: Frame) -> bool:
    """Whether the request has not run, and may succeed later."""
    if not error.data.startswith(_TEMPORARY_ERRORS):
        return False
    # A script, or a command for all shards such as FT.DROPINDEX, can get other such errors after it wrote.
    may_run_in_part = not request.keys or request.commands[0][0].upper() in SCRIPT_CALLS
    return error.text in _ROUTING_ERRORS or not may_run_in_part


def _encode(requests: Iterable[Request]) -> bytes:
    commands: list[Sequence[bytes]] = []
    for request in requests:
        if request.ask_target is not None:
            commands.append([b"ASKING"])
        commands += request.commands
    return encode_commands(commands)
