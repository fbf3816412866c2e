"""Send commands to the owners of keys, while the target of an import or a restore reshards or fails over."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import TypeVar

import trio

from shoal.cli.errors import CliError, ConnectionLostError, ReplyError, UnavailableError
from shoal.cli.migration.value_comparison import call_asking
from shoal.cli.network.client import Client, Command
from shoal.cli.network.replies import Reply
from shoal.cli.tasks import POLL_SECONDS, for_each
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.info import read_info
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.slots import key_slot

Result = TypeVar("Result")
Failures = dict[bytes, CliError]
"""The keys to try again, each with the reason."""

_REDIRECTS = frozenset({"MOVED", "ASK", "TRYAGAIN", "READONLY"})
_OUTAGES = frozenset({"CLUSTERDOWN", "MASTERDOWN", "NOREPLICAS", "LOADING", "BUSY", "UNBLOCKED"})
_LONGEST_PAUSE_SECONDS = 1.0


class Target:
    """Routes keys by the cluster's view, and reloads that after a redirect or an outage.

    Call `select` first. A command may run twice, because it is sent again if its reply is lost.
    """

    def __init__(self, cluster: Cluster, timeout: float) -> None:
        self.cluster = cluster
        self.timeout = timeout
        """The seconds that one call or one outage may take."""
        self.incarnations: dict[str, str] = {}
        """For each owner of the database's keys, an ID that changes at a restart or a failover."""
        self._database = 0
        self._owners: Mapping[int, Sequence[str]] = {}

    async def select(self, database: int) -> None:
        """Choose the database of all later commands."""
        self._database = database
        await self.reload()

    async def reload(self) -> None:
        """Load the view, and wait until every slot has a primary that answers."""
        backoff = _Backoff(self.timeout)
        while True:
            try:
                return await self._load()
            except (UnavailableError, ReplyError) as error:
                await backoff.wait(error)

    async def _load(self) -> None:
        view = await self.cluster.load()
        if view.claimed_bits != ALL_SLOTS:
            raise UnavailableError("some slots have no primary that answers")
        await self.cluster.select(self._database)
        self._owners = self.cluster.key_owners()
        owners = sorted({claims[0] for claims in self._owners.values()})
        self.incarnations = {
            owner: await _read_incarnation(self.cluster.connection(owner)) or owner for owner in owners
        }

    def owner_of(self, key: bytes) -> str:
        return self._owners[key_slot(key)][0]

    def incarnation_of(self, key: bytes) -> str:
        return self.incarnations[self.owner_of(key)]

    async def call(self, requests: Mapping[bytes, Sequence[Command]]) -> dict[bytes, list[Reply]]:
        """Run the commands of each key on its owner, in one pipeline per node. Errors are values."""
        results: dict[bytes, list[Reply]] = {}

        async def send(link: Client, keys: Sequence[bytes]) -> Failures:
            pipeline = [command for key in keys for command in requests[key]]
            replies = iter(await link.call_many(pipeline, timeout=self.timeout))
            failures: Failures = {}
            for key in keys:
                results[key] = list(islice(replies, len(requests[key])))
                error = temporary_error(results[key])
                if error and error.code == "ASK":
                    results[key] = await self._follow_ask(key, requests[key]) or [error]
                    error = temporary_error(results[key])
                if error:
                    failures[key] = error
            return failures

        await self.on_owners(requests.keys(), send)
        return results

    async def _follow_ask(self, key: bytes, commands: Sequence[Command]) -> list[Reply] | None:
        """Run commands on the node that imports the key's slot. Returns None if the view is outdated."""
        migrating = dict(self.cluster.view.find(self.owner_of(key)).entry.migrating)
        if (importer := migrating.get(key_slot(key))) is None:
            return None
        try:
            link = self.cluster.connection(importer)
            link.accept_large_replies()
            return await call_asking(link, commands)
        except ConnectionLostError:
            return None

    async def on_owner(self, key: bytes, work: Callable[[Client], Awaitable[Result]]) -> Result:
        """Run `work` with the connection to a key's owner, and again after a temporary error."""
        results: list[Result] = []

        async def run(link: Client, _: Sequence[bytes]) -> Failures:
            results.append(await work(link))
            return {}

        await self.on_owners([key], run)
        return results[0]

    async def on_owners(
        self, keys: Collection[bytes], work: Callable[[Client, Sequence[bytes]], Awaitable[Failures]]
    ) -> None:
        """Run `work` on all owners of the keys concurrently, and again for the keys that it returns."""

        async def attempt(group: tuple[str, list[bytes]]) -> Failures:
            owner, names = group
            link = self.cluster.key_connection(owner)
            link.accept_large_replies()
            try:
                return await work(link, names)
            except CliError as error:
                if link.is_usable and not _is_temporary(error):
                    raise
                return dict.fromkeys(names, error)

        backoff = _Backoff(self.timeout)
        while keys:
            groups: dict[str, list[bytes]] = {}
            for key in keys:
                groups.setdefault(self.owner_of(key), []).append(key)
            failures: Failures = {}
            for failed in await for_each(list(groups.items()), attempt):
                failures |= failed
            if failures:
                await backoff.wait(next(iter(failures.values())))
                await self.reload()
            keys = failures.keys()

    async def on_primaries(self, work: Callable[[Client], Awaitable[Result]]) -> dict[str, Result]:
        """Run `work` on each primary, and on all again if one is lost. Returns the results by node ID."""
        backoff = _Backoff(self.timeout)
        while True:
            try:
                primaries = self.cluster.view.primaries
                return {node.id: await work(self.cluster.connection(node.id)) for node in primaries}
            except ConnectionLostError as error:
                await backoff.wait(error)
                await self.reload()

    async def wait_for_replicas(self) -> None:
        """Wait until the connected replicas have all writes so far, so that a failover loses none."""
        await self.on_primaries(partial(_wait_for_replicas, timeout=self.timeout))


class _Backoff:
    """Growing pauses between attempts. The timeout counts from the first failure."""

    def __init__(self, timeout: float) -> None:
        self._timeout = timeout
        self._deadline: float | None = None
        self._pause = POLL_SECONDS

    async def wait(self, error: CliError) -> None:
        """Pause before the next attempt, or raise if there is no point in one."""
        if isinstance(error, ReplyError) and not _is_temporary(error):
            raise error
        if self._deadline is None:
            self._deadline = trio.current_time() + self._timeout
        if trio.current_time() >= self._deadline:
            raise CliError(f"gave up on the target after {self._timeout:g} seconds: {error}") from error
        await trio.sleep(self._pause)
        self._pause = min(2 * self._pause, _LONGEST_PAUSE_SECONDS)


def temporary_error(replies: Sequence[Reply]) -> ReplyError | None:
    """Return the first reply that is a redirect, or reports an outage."""
    for reply in replies:
        if isinstance(reply, ReplyError) and _is_temporary(reply):
            return reply
    return None


def _is_temporary(error: CliError) -> bool:
    return isinstance(error, ReplyError) and (error.code in _REDIRECTS or error.code in _OUTAGES)


async def _read_incarnation(node: Client) -> str:
    """Identify a primary's current data by its run ID and replication ID. Empty if it refuses INFO."""
    info = await read_info(node, "server") | await read_info(node, "replication")
    return info.get("run_id", "")[:8] + info.get("master_replid", "")[:8]


async def _wait_for_replicas(node: Client, timeout: float) -> None:
    """Wait until the online replicas have reached the primary's current offset in INFO.

    WAIT would not cover the writes of an earlier connection.
    """
    info = await read_info(node, "replication")
    written = info.get("master_repl_offset", "")
    backoff = _Backoff(timeout)
    while written.isdecimal():
        offsets = re.findall(r"state=online,offset=(\d{1,20})", " ".join(info.values()))
        if all(int(offset) >= int(written) for offset in offsets):
            return
        await backoff.wait(UnavailableError(f"a replica of {node.address} lags behind"))
        info = await read_info(node, "replication")
