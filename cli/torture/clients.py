"""The clients that run the workload and record its history.

Each client uses one slot, so a shard that hangs does not stop the load on the others. Like a real cluster
client, it stays with a node until that node redirects it or fails. It bypasses the proxies, so it still
reaches a primary that is cut off from the cluster. A plain client stays with any node until that fails.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from random import Random

import trio

from shoal.cli.errors import CliError, ConnectionLostError
from shoal.cli.network.client import Client, Command, connect
from shoal.cli.topology.discovery import expect_list
from shoal.cli.torture.history import REDIRECTS, History, Operation, Outcome
from shoal.cli.torture.planned.queue_workload import Consumer, Producer, QueueHistory
from shoal.cli.torture.testbed import NO_LOGIN, Node, Testbed
from shoal.cli.torture.workload import KeyRequest, Workload

Clock = Callable[[], float]
RequestSource = Workload | Producer | Consumer

_TIMEOUTS = (1.0, 10.0)
"""One client of a slot soon looks for a new primary. The other waits for the old primary's late reply."""
_WAIT_MS = 500
_RETRY_SECONDS = 0.05
_MAX_ATTEMPTS = 3


@asynccontextmanager
async def running_clients(testbed: Testbed, history: History, seed: int, clock: Clock) -> AsyncIterator[None]:
    """Run the workload until the block ends."""
    sources = [each for tag in testbed.settings.tags for each in _request_sources(tag, history, seed, clock)]
    async with trio.open_nursery() as nursery:
        for number in range(testbed.settings.clients):
            nursery.start_soon(_SlotClient(number, testbed, history, clock).run, sources[number])
        yield
        nursery.cancel_scope.cancel()


def _request_sources(tag: bytes, history: History, seed: int, clock: Clock) -> list[RequestSource]:
    """Return the sources for the two clients of a slot. The kind of history selects the workload."""
    random = Random(b"%d %s" % (seed, tag))
    if isinstance(history, QueueHistory):
        return [Producer(random, tag, history, clock), Consumer(tag)]
    shared = Workload(random, [tag])
    return [shared, shared]


class _SlotClient:
    def __init__(self, number: int, testbed: Testbed, history: History, clock: Clock) -> None:
        self._number = number
        self._testbed = testbed
        self._history = history
        self._clock = clock
        self._timeout = _TIMEOUTS[number % 2]
        self._random = Random(number)
        self._owner = testbed.nodes[number % len(testbed.nodes) if testbed.settings.plain else 0]
        self._links: dict[Node, Client] = {}

    async def run(self, workload: RequestSource) -> None:
        """Send requests until cancelled. After a failure, try a random node."""
        pace = self._testbed.settings.pace
        try:
            while True:
                began = trio.current_time()
                if not await self._follow_redirects(workload.next_request()):
                    self._owner = self._random.choice(self._testbed.nodes)
                    await trio.sleep(_RETRY_SECONDS)
                if pace:
                    # All clients share one beat, so that their requests race.
                    await trio.sleep_until(began - began % pace + pace)
        finally:
            with trio.CancelScope(shield=True):
                for link in self._links.values():
                    await link.aclose()

    async def _follow_redirects(self, request: KeyRequest) -> bool:
        """Return whether a node acknowledged the request."""
        node = self._owner
        code = ""
        for _ in range(_MAX_ATTEMPTS):
            try:
                operation = await self._send(request, node, is_asking=code == "ASK")
            except CliError:
                if (link := self._links.pop(node, None)) is not None:
                    await link.aclose()
                return False
            code = operation.error.partition(" ")[0]
            port = operation.error.rpartition(":")[2]
            if code not in REDIRECTS or not port.isdecimal() or self._testbed.settings.plain:
                return operation.outcome is Outcome.ACKNOWLEDGED
            node = self._testbed.by_port.get(int(port), node)
            if code == "MOVED":
                self._owner = node
        return False

    async def _require_primary(self, link: Client) -> None:
        """Raise CliError unless the node is the primary, as a Sentinel client does.

        The replicas of a single shard answer reads, which may be stale.
        """
        role = expect_list(await link.call("ROLE", timeout=self._timeout), "asking for the role")
        if role[:1] != [b"master"]:
            raise CliError(f"{link.address} is not the primary")

    async def _send(self, request: KeyRequest, node: Node, *, is_asking: bool) -> Operation:
        """Send one attempt at a request to a node, and add it to the history."""
        settings = self._testbed.settings
        if node not in self._links:
            self._links[node] = await connect(node.workload_address, NO_LOGIN, timeout=self._timeout)
            if settings.is_single_shard and not settings.plain:
                await self._require_primary(self._links[node])
        link = self._links[node]
        prefix: list[Command] = [("ASKING",)] if is_asking else []
        operation = self._history.invoke(request, self._number, node.name, self._clock())
        try:
            replies = await link.call_many([*prefix, *operation.commands()], timeout=self._timeout)
        except ConnectionLostError:
            # A command can still run after a timeout, or after a proxy has forwarded it.
            if self._clock() - operation.invoked < self._timeout and not settings.plain:
                operation.ends_before = len(self._history.operations)
            raise
        self._history.complete(operation, replies[len(prefix) :], self._clock())
        if settings.wait and request.is_write and operation.outcome is Outcome.ACKNOWLEDGED:
            copies = await link.call("WAIT", settings.replicas, _WAIT_MS, timeout=self._timeout)
            operation.is_confirmed = isinstance(copies, int) and copies >= settings.replicas
        return operation
