"""A dataset's last stamp and its gaps. `node/server/replication/stamps.py` has the rules."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

STAMP = b"shoal-stamp"
GAPS = b"shoal-gaps"
CONFIRMED = b"shoal-confirmed"
MAX_GAPS = 16
"""Only a peer that is away for all these restarts needs an older one."""


class Stamp(NamedTuple):
    epoch: int
    """It comes first, because a replaced primary may still take writes."""
    at_ms: int


class Gap(NamedTuple):
    after: Stamp
    until_ms: int
    marker: tuple[int, ...]
    """The numbers of the term and of the last marker before the gap, if there is one."""


class Timeline(NamedTuple):
    stamp: Stamp | None = None
    """None in the data of other servers and earlier releases, whose age is unknown."""
    gaps: tuple[Gap, ...] = ()
    confirmed: tuple[int, ...] = ()
    """In durable mode, those numbers of the last confirmed marker. No client was promised a later write."""

    def with_stamp(self, epoch: int, now_ms: int) -> Timeline:
        return self._replace(
            stamp=Stamp(max(epoch, self.stamp.epoch if self.stamp else 0), self._next_ms(now_ms))
        )

    def with_gap(self, now_ms: int, marker: tuple[int, ...]) -> Timeline:
        """Restarts without a write between them make one gap."""
        assert self.stamp is not None
        earlier = (gap for gap in self.gaps if gap.after != self.stamp)
        marker = next((gap.marker for gap in self.gaps if gap.after == self.stamp), marker)
        return self._replace(gaps=(*earlier, Gap(self.stamp, self._next_ms(now_ms), marker))[-MAX_GAPS:])

    def _next_ms(self, now_ms: int) -> int:
        """Our clock may be behind that of an earlier primary."""
        return max(now_ms, self.stamp.at_ms + 1 if self.stamp else 0, *(gap.until_ms for gap in self.gaps))

    def is_ahead_of(self, other: Timeline) -> bool:
        return self.stamp is not None and other.stamp is not None and self.stamp > other.stamp

    def has_writes_lost_by(self, other: Timeline) -> bool:
        """Either the other has gone on from older files, or we have, and it has never heard of that."""
        if (stamp := self.stamp) is None or other.stamp is None:
            return False
        theirs = (gap for gap in other.gaps if gap not in self.gaps and stamp.at_ms < gap.until_ms)
        ours = [gap for gap in self.gaps if self._has_writes_after(gap)]
        return any(map(self._has_writes_after, theirs)) or bool(ours and ours[-1] not in other.gaps)

    def _has_writes_after(self, gap: Gap) -> bool:
        assert self.stamp is not None
        return gap.after < self.stamp and not (self.confirmed and self.confirmed <= gap.marker)

    def fields(self) -> dict[bytes, bytes]:
        gaps = b",".join(_encode((*gap.after, gap.until_ms, *gap.marker)) for gap in self.gaps)
        texts = {STAMP: _encode(self.stamp or ()), GAPS: gaps, CONFIRMED: _encode(self.confirmed)}
        return {name: text for name, text in texts.items() if text}


def _encode(numbers: tuple[int, ...]) -> bytes:
    return b"-".join(b"%d" % number for number in numbers)


def _decode(text: bytes) -> tuple[int, ...]:
    return tuple(map(int, text.split(b"-"))) if text else ()


def parse_timeline(fields: Mapping[bytes, bytes]) -> Timeline:
    """Invalid values count as absent."""
    try:
        epoch, at_ms = _decode(fields.get(STAMP, b""))
        gaps = [_decode(gap) for gap in fields.get(GAPS, b"").split(b",") if gap]
        return Timeline(
            Stamp(epoch, at_ms),
            tuple(Gap(Stamp(era, ms), until_ms, tuple(marker)) for era, ms, until_ms, *marker in gaps),
            _decode(fields.get(CONFIRMED, b"")),
        )
    except ValueError:
        return Timeline()
