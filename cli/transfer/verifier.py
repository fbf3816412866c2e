"""The sink of `shoal compare`: find the keys that differ between two databases, which may be in use.

The two sides are not read at the same moment, and a write may be on its way from one to the other. So a
difference is a suspicion at first. It is confirmed if a later comparison finds the very same, and dropped
as soon as one finds none. The suspects wait in a temporary file, because all keys may differ.
"""

from __future__ import annotations

import sqlite3
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

import trio

from shoal.cli.migration.progress import ProgressDisplay
from shoal.cli.transfer.comparison import Comparison
from shoal.cli.transfer.dataset import Batch, Dataset
from shoal.cli.transfer.pipeline import run_pipeline
from shoal.cli.transfer.scan import scan
from shoal.cli.transfer.scratch import open_scratch_database
from shoal.cli.transfer.selection import Selection
from shoal.cli.values.comparison import Difference, Kind

_RECHECK_PAUSES_SECONDS = (0.5, 0.5, 1.0, 2.0)
_KEYS_LISTED = 1000
_KEYS_AT_ONCE = 2000


class Finding(NamedTuple):
    database: int
    """The number of the database on side A of the comparison."""
    key: bytes
    difference: Difference
    is_changing: bool = False
    """Whether the key differed in another way at each comparison."""


@dataclass(slots=True)
class Findings:
    """The result of a comparison. All differences are counted, and the first are listed."""

    compared: int = 0
    counts: Counter[Kind] = field(default_factory=Counter)
    listed: list[Finding] = field(default_factory=list)

    def add(self, finding: Finding) -> None:
        self.counts[finding.difference.kind] += 1
        if len(self.listed) < _KEYS_LISTED:
            self.listed.append(finding)


class _Suspects:
    """The keys that differed at their last comparison, each with a hash of that difference."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database
        database.execute("CREATE TABLE suspects (key BLOB UNIQUE, state)")

    def __bool__(self) -> bool:
        return self._database.execute("SELECT 1 FROM suspects LIMIT 1").fetchone() is not None

    def add(self, differences: Mapping[bytes, Difference]) -> None:
        rows = [(key, _state_of(each)) for key, each in differences.items()]
        self._database.executemany("INSERT OR IGNORE INTO suspects VALUES (?, ?)", rows)

    def take(self) -> Iterator[dict[bytes, int]]:
        """Remove and yield the present suspects. The caller may add them again."""
        (left,) = self._database.execute("SELECT count(*) FROM suspects").fetchone()
        query = "SELECT rowid, key, state FROM suspects ORDER BY rowid LIMIT ?"
        while rows := self._database.execute(query, (min(left, _KEYS_AT_ONCE),)).fetchall():
            self._database.execute("DELETE FROM suspects WHERE rowid <= ?", (rows[-1][0],))
            left -= len(rows)
            yield {key: state for _, key, state in rows}


def _state_of(difference: Difference) -> int:
    return hash((difference.kind, difference.state))


async def verify(
    a: Dataset, b: Dataset, selection: Selection, findings: Findings, progress: ProgressDisplay
) -> None:
    """Compare the selected databases, and add the result to `findings`."""
    with open_scratch_database() as scratch:
        suspects = _Suspects(scratch)
        verifier = _Verifier(a, b, suspects, findings)
        async with scan(a, selection) as key_lists:
            await run_pipeline(a, key_lists, verifier, progress)
        async with scan(b, selection) as key_lists:
            async for keys in key_lists:
                await verifier.look_up_in_a(keys)
        for number, pause in enumerate(_RECHECK_PAUSES_SECONDS, 1):
            if suspects:
                await trio.sleep(pause)
                await verifier.recheck(is_last=number == len(_RECHECK_PAUSES_SECONDS))


async def list_unmatched(side: Dataset, kind: Kind, selection: Selection, findings: Findings) -> None:
    """Add all keys of the selected database to `findings`, because the other side has no such database."""
    async with scan(side, selection) as key_lists:
        async for keys in key_lists:
            findings.compared += len(keys)
            for key in keys:
                findings.add(Finding(side.database, key, Difference(kind)))


class _Verifier:
    def __init__(self, a: Dataset, b: Dataset, suspects: _Suspects, findings: Findings) -> None:
        self._a = a
        self._comparison = Comparison(a, b, checks_times=True)
        self._suspects = suspects
        self._findings = findings

    async def send(self, batch: Batch) -> Batch:
        self._findings.compared += len(batch)
        return batch.only(await self._comparison.find_doubtful(batch))

    async def resolve(self, batch: Batch) -> None:
        self._suspects.add(await self._comparison.compare_keys(batch.keys))

    async def send_large(self, key: bytes) -> None:
        self._findings.compared += 1
        self._suspects.add(await self._comparison.compare_keys([key]))

    async def look_up_in_a(self, keys: list[bytes]) -> None:
        """Suspect those keys of B that A lacks. The others have been compared."""
        (ttls,) = await self._a.call_each(keys, b"PTTL")  # unlike EXISTS, it needs no further permission
        missing = [key for key, ttl in ttls.items() if ttl == -2 or not isinstance(ttl, int)]
        self._findings.compared += len(missing)
        self._suspects.add(dict.fromkeys(missing, Difference(Kind.ONLY_IN_B)))

    async def recheck(self, *, is_last: bool) -> None:
        """Compare the suspects again. Only those that now differ in another way remain."""
        for states in self._suspects.take():
            for key, difference in (await self._comparison.compare_keys(list(states))).items():
                is_changing = _state_of(difference) != states[key]
                if is_changing and not is_last:
                    self._suspects.add({key: difference})
                else:
                    self._findings.add(Finding(self._a.database, key, difference, is_changing))
