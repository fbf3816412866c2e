"""Compare keys on two servers or clusters, which may reshard or fail over.

Equal DUMP payloads settle most keys. Different ones prove nothing, so those keys go to `ValueComparison`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial

from shoal.cli.network.asking import KeyClient
from shoal.cli.network.client import Command, Pipeline
from shoal.cli.network.command_table import CommandTable
from shoal.cli.tasks import both
from shoal.cli.transfer.clock import TOLERANCE_MS
from shoal.cli.transfer.dataset import Batch, Dataset, UnreadableError
from shoal.cli.transfer.plain_strings import MAX_BYTES, plain_strings
from shoal.cli.values.comparison import Difference, Kind, Replies, Result, Side, Types, ValueComparison
from shoal.cli.values.fingerprints import FOOTER_BYTES


class Comparison(ValueComparison):
    """Compares keys in the selected databases. Without `checks_times`, any two expiries are the same."""

    def __init__(self, a: Dataset, b: Dataset, *, checks_times: bool = False) -> None:
        super().__init__(_RoutedSide(a), _RoutedSide(b), is_exact=False)
        self._first = a
        self._second = b
        self._checks_times = checks_times

    async def find_doubtful(self, batch: Batch) -> list[bytes]:
        """Return the keys of a batch from A whose payload or expiry is not the same on B. Uses only B."""
        theirs = await self.read_counterparts(batch)
        return [
            key
            for key, payload in batch.payloads.items()
            if (other := theirs.get(key, b"")) is not payload
            and other[:-FOOTER_BYTES] != payload[:-FOOTER_BYTES]
        ]

    async def read_counterparts(self, batch: Batch) -> dict[bytes, bytes]:
        """Return B's payloads for a batch from A, except for keys that are large or have another expiry.

        A plain string is compared at once. It gets A's payload if it is equal, and is left out otherwise.
        """
        strings = plain_strings(batch.payloads)
        doubtful = await self._find_doubtful_strings(strings, batch.expiries) if strings else []
        for key in doubtful:
            del strings[key]
        found = dict(zip(strings, map(batch.payloads.__getitem__, strings), strict=True))
        if len(strings) + len(doubtful) < len(batch):
            found |= await self._read_payloads(batch.without([*strings, *doubtful]))
        return found

    async def _find_doubtful_strings(
        self, strings: dict[bytes, bytes], expiries: dict[bytes, int]
    ) -> list[bytes]:
        """Read just enough of each key to see a longer value, so that its size need not be known."""
        clock = self._second.clock

        def build(_: KeyClient, keys: list[bytes]) -> Pipeline:
            read_start = (b"GETRANGE", keys, b"0", b"%d" % MAX_BYTES)
            return CommandTable(len(keys), read_start, (clock.expiry_command, keys))

        await clock.synchronize(next(iter(strings)))
        values, times = await self._second.call_columns(strings, build, width=2)
        base_ms = clock.expiry_base_ms
        doubtful = []
        for key, time in times.items():
            if key in expiries:
                is_same = (
                    isinstance(time, int)
                    and time >= 0
                    and self._is_same_expiry(expiries[key], base_ms + time)
                )
            else:
                is_same = time == -1
            if not is_same or values[key] != strings[key]:
                doubtful.append(key)
        return doubtful

    async def _read_payloads(self, batch: Batch) -> dict[bytes, bytes]:
        found: dict[bytes, bytes] = {}
        for keys in (await self._second.split(batch.keys)).small:
            try:
                other = await self._second.dump(keys)
            except UnreadableError:  # the user may still read values with other commands
                return {}
            found |= other.payloads
            for key in other.payloads if batch.expiries != other.expiries else ():
                if not self._is_same_expiry(batch.expiries.get(key, 0), other.expiries.get(key, 0)):
                    del found[key]
        return found

    async def compare_keys(self, keys: Sequence[bytes]) -> dict[bytes, Difference]:
        """Read keys on both sides, and return the differences. A key that neither has is none."""
        return {key: difference for key, difference in (await self.compare(keys)).items() if difference}

    async def on_both(self, read: Callable[[Side], Awaitable[Result]]) -> tuple[Result, Result]:
        """Ask both sides at once. A router replaces a link that a cancelled call has broken."""
        return await both(partial(read, self._a), partial(read, self._b))

    def compare_expiries(self, a_ms: int | None, b_ms: int | None) -> Difference | None:
        if self._is_same_expiry(a_ms or 0, b_ms or 0):
            return None
        sides = ((self._first.clock, a_ms), (self._second.clock, b_ms))
        ttls = [
            f"{clock.ttl_ms(expiry_ms) / 1000:.0f} s" if expiry_ms else "none" for clock, expiry_ms in sides
        ]
        state = tuple(expiry_ms for clock, expiry_ms in sides if clock.is_exact)
        return Difference(Kind.TTL, " and ".join(ttls), hash(state))

    def _is_same_expiry(self, a_ms: int, b_ms: int) -> bool:
        """Whether the Unix times or the TTLs agree. Between different clocks, a copy keeps only one."""
        if not (a_ms and b_ms and self._checks_times):
            return bool(a_ms) == bool(b_ms)
        if abs(a_ms - b_ms) <= TOLERANCE_MS:
            return True
        return abs(self._first.clock.ttl_ms(a_ms) - self._second.clock.ttl_ms(b_ms)) <= TOLERANCE_MS


class _RoutedSide:
    """A server or a cluster as a side of a comparison."""

    def __init__(self, dataset: Dataset) -> None:
        self._dataset = dataset
        self.name = str(dataset.cluster.seed)

    async def read_metadata(self, keys: Sequence[bytes]) -> tuple[Replies, Replies]:
        clock = self._dataset.clock
        await clock.synchronize(keys[0])
        types, expiries = await self._dataset.call_each(keys, b"TYPE", clock.expiry_command)
        base_ms = clock.expiry_base_ms
        for key, expiry in expiries.items():
            if isinstance(expiry, int) and expiry >= 0:
                expiries[key] = base_ms + expiry
        return types, expiries

    async def estimate_sizes(self, types: Types) -> Mapping[bytes, int]:
        return await self._dataset.estimate_sizes(list(types))

    async def call(self, commands: Mapping[bytes, Command]) -> Replies:
        (replies,) = await self._dataset.call_columns(
            commands, lambda _, keys: [commands[key] for key in keys]
        )
        return replies

    async def on_owner(self, key: bytes, work: Callable[[KeyClient], Awaitable[str]]) -> str:
        return await self._dataset.on_owner(key, work)
