"""Compare the history of all clients' operations with the final contents of the lists, in linear time.

Every value is unique and lists only grow. So the final list is the order in which the surviving writes took
effect, and every correct read is a prefix of it. The checkers report each deviation. The caller decides which
of them the server's settings allow.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from shoal.cli.torture.history import NEVER, History, Operation, Outcome


class Anomaly(StrEnum):
    LOST = "lost"
    """An acknowledged write is not in the final list."""
    PHANTOM = "phantom"
    """A list holds a value that no client had sent to it, or that a node refused."""
    DUPLICATED = "duplicated"
    """A list holds a value twice."""
    REORDERED = "reordered"
    """The final order contradicts a reply, or the order in which the writes were made."""
    TORN = "torn"
    """Only a part of a transaction is visible."""
    UNDONE_READ = "undone_read"
    """A read saw a write that is not in the final list."""
    STALE_READ = "stale_read"
    """A read missed a surviving write that had already been acknowledged or read."""
    UNDONE_POP = "undone_pop"
    """A popped value has returned to its queue. Only the workload of planned operations removes data."""
    UNDONE_DELETION = "undone_deletion"
    """A deleted key has returned."""


@dataclass(frozen=True, slots=True)
class Finding:
    anomaly: Anomaly
    key: bytes
    detail: str
    operations: tuple[Operation, ...]
    """The affected operation, then the evidence. It is empty for a final value that no client sent."""

    def __str__(self) -> str:
        return "; ".join([f"{self.anomaly}: {self.key.decode()} {self.detail}", *map(str, self.operations)])


FinalLists = Mapping[bytes, list[bytes] | None]
"""A missing key is an empty list. None marks a key that could not be read, which is not checked."""


def check(history: History, final: FinalLists) -> list[Finding]:
    """Return at most one finding per anomaly and affected operation."""
    by_key: defaultdict[bytes, list[Operation]] = defaultdict(list, {key: [] for key in final})
    for operation in history.operations:
        for key in operation.request.keys:
            by_key[key].append(operation)
    findings: list[Finding] = []
    for key, operations in by_key.items():
        if (values := final.get(key, [])) is not None:
            findings += _ListChecker(key, operations, values).findings()
    findings += _torn_transactions(history, final)
    distinct: dict[object, Finding] = {}
    for finding in findings:
        distinct.setdefault((finding.anomaly, finding.operations[:1] or finding), finding)
    return list(distinct.values())


class _ListChecker:
    """The checks that concern a single key."""

    def __init__(self, key: bytes, operations: list[Operation], final: list[bytes]) -> None:
        self._key = key
        self._final = final
        self._survivors = set(final)
        self._writes = {each.value: each for each in operations if each.request.is_write}
        self._reads = [
            (each, each.lists[each.request.keys.index(key)])
            for each in operations
            if not each.request.is_write and each.outcome is Outcome.ACKNOWLEDGED
        ]

    def findings(self) -> Iterator[Finding]:
        for value, write in self._writes.items():
            if write.outcome is Outcome.ACKNOWLEDGED and value not in self._survivors:
                yield self._finding(Anomaly.LOST, f"lacks {write.number}", write)
        yield from self._extra_values(self._final)
        yield from self._first_reordering()
        prefix_reads: defaultdict[int, list[Operation]] = defaultdict(list)
        for read, values in self._reads:
            if values == self._final[: len(values)]:
                prefix_reads[len(values)].append(read)
            else:
                yield from self._diverging_read(read, values)
        yield from self._premature_reads(prefix_reads)
        yield from self._stale_reads(prefix_reads)

    def _finding(self, anomaly: Anomaly, detail: str, *operations: Operation) -> Finding:
        return Finding(anomaly, self._key, detail, operations)

    def _extra_values(self, values: list[bytes], *read: Operation) -> Iterator[Finding]:
        """Find the values that were never sent, were refused, or occur twice."""
        seen: set[bytes] = set()
        for value in values:
            write = self._writes.get(value)
            if write is None:
                yield self._finding(Anomaly.PHANTOM, f"holds {value!r:.40}, which was not sent to it", *read)
            elif write.outcome is Outcome.FAILED:
                yield self._finding(Anomaly.PHANTOM, f"holds {write.number}, which was refused", write, *read)
            elif value in seen:
                yield self._finding(Anomaly.DUPLICATED, f"holds {write.number} twice", write, *read)
            seen.add(value)

    def _first_reordering(self) -> Iterator[Finding]:
        """Find the first value that is out of order. It displaces the rest, so they are not reported.

        A failover drops only the end of a list, so even a lossy server keeps each survivor in its place.
        """
        newest: Operation | None = None
        seen: set[bytes] = set()
        for position, value in enumerate(self._final, 1):
            write = self._writes.get(value)
            if write is None or value in seen:
                continue
            seen.add(value)
            if newest is not None and write.precedes <= newest.number:
                detail = f"holds {write.number} after {newest.number}, which was sent later"
                yield self._finding(Anomaly.REORDERED, detail, write, newest)
                return
            if write.outcome is Outcome.ACKNOWLEDGED:
                promised = write.lengths[write.request.keys.index(self._key)]
                if promised != position:
                    detail = f"holds {write.number} at position {position}, but the reply was {promised}"
                    yield self._finding(Anomaly.REORDERED, detail, write)
                    return
            if newest is None or write.number > newest.number:
                newest = write

    def _diverging_read(self, read: Operation, values: list[bytes]) -> Iterator[Finding]:
        """Classify a read that is not a prefix of the final list."""
        yield from self._extra_values(values, read)
        sent = [value for value in dict.fromkeys(values) if value in self._writes]
        if undone := [self._writes[value] for value in sent if value not in self._survivors]:
            detail = f"lacks {undone[0].number}, which a client has read"
            yield self._finding(Anomaly.UNDONE_READ, detail, read, *undone)
        kept = [value for value in sent if value in self._survivors]
        if kept != self._final[: len(kept)]:
            yield self._finding(Anomaly.REORDERED, "was read in another order, or with a gap", read)

    def _premature_reads(self, reads_by_length: Mapping[int, list[Operation]]) -> Iterator[Finding]:
        """Find the reads that returned a value before it was sent."""
        newest = -1
        for length, value in enumerate(self._final, 1):
            if (write := self._writes.get(value)) is not None:
                newest = max(newest, write.number)
            for read in reads_by_length.get(length, ()):
                if read.precedes <= newest:
                    yield self._finding(Anomaly.PHANTOM, f"held {newest} before it was sent", read)

    def _stale_reads(self, reads_by_length: Mapping[int, list[Operation]]) -> Iterator[Finding]:
        """Find the reads that missed a write which was acknowledged or read before they began.

        Walk backwards, and keep the earliest reply that showed the list to be longer.
        """
        earliest_proof: Operation | None = None
        for length in reversed(range(len(self._final))):
            for proof in (self._writes.get(self._final[length]), *reads_by_length.get(length + 1, ())):
                earliest = earliest_proof.precedes if earliest_proof else NEVER
                if proof is not None and proof.precedes < earliest:
                    earliest_proof = proof
            for read in reads_by_length.get(length, ()):
                if earliest_proof is not None and earliest_proof.precedes <= read.number:
                    detail = f"was read at length {length} after it had grown"
                    yield self._finding(Anomaly.STALE_READ, detail, read, earliest_proof)


def _torn_transactions(history: History, final: FinalLists) -> Iterator[Finding]:
    """Find the transactions that are visible in only some of their keys."""
    writes: defaultdict[tuple[bytes, ...], dict[bytes, Operation]] = defaultdict(dict)
    reads: list[Operation] = []
    for operation in history.operations:
        if len(operation.request.keys) > 1:
            if operation.request.is_write:
                writes[operation.request.keys][operation.value] = operation
            elif operation.outcome is Outcome.ACKNOWLEDGED:
                reads.append(operation)

    def compare(keys: tuple[bytes, ...], lists: list[list[bytes]], *read: Operation) -> Iterator[Finding]:
        visible = [writes[keys].keys() & values for values in lists]
        anywhere = set[bytes]().union(*visible)
        for key, values in zip(keys, visible, strict=True):
            for value in sorted(anywhere - values):
                detail = f"lacks {value.decode()}, but the transaction's other key holds it"
                yield Finding(Anomaly.TORN, key, detail, (writes[keys][value], *read))

    for keys in writes:
        readable = [values for key in keys if (values := final.get(key, [])) is not None]
        if len(readable) == len(keys):
            yield from compare(keys, readable)
    for read in reads:
        yield from compare(read.request.keys, list(read.lists), read)
