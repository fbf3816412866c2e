"""A dataset's last stamp and its gaps. `node/server/replication/stamps.py` has the rules."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

STAMP = b"shoal-stamp"
GAPS = b"shoal-gaps"
MAX_GAPS = 16
"""Only a peer that is away for all these restarts needs an older one."""


class Stamp(NamedTuple):
    epoch: int
    """It comes first, because a replaced primary may still take writes."""
    at_ms: int


class Gap(NamedTuple):
    after: Stamp
    until_ms: int


class Timeline(NamedTuple):
    stamp: Stamp | None = None
    """None in the data of other servers and earlier releases, whose age is unknown."""
    gaps: tuple[Gap, ...] = ()

    def with_stamp(self, epoch: int, now_ms: int) -> Timeline:
        return self._replace(
            stamp=Stamp(max(epoch, self.stamp.epoch if self.stamp else 0), self._next_ms(now_ms))
        )

    def with_gap(self, now_ms: int) -> Timeline:
        """Restarts without a write between them make one gap."""
        assert self.stamp is not None
        earlier = (gap for gap in self.gaps if gap.after != self.stamp)
        return self._replace(gaps=(*earlier, Gap(self.stamp, self._next_ms(now_ms)))[-MAX_GAPS:])

    def _next_ms(self, now_ms: int) -> int:
        """Our clock may be behind that of an earlier primary."""
        return max(now_ms, self.stamp.at_ms + 1 if self.stamp else 0, *(gap.until_ms for gap in self.gaps))

    def is_ahead_of(self, other: Timeline) -> bool:
        return self.stamp is not None and other.stamp is not None and self.stamp > other.stamp

    def is_in_gap_of(self, other: Timeline) -> bool:
        if (stamp := self.stamp) is None:
            return False
        unseen = (gap for gap in other.gaps if gap not in self.gaps)
        return any(gap.after < stamp and stamp.at_ms < gap.until_ms for gap in unseen)

    def fields(self) -> dict[bytes, bytes]:
        gaps = b",".join(b"%d-%d-%d" % (*gap.after, gap.until_ms) for gap in self.gaps)
        texts = {STAMP: b"%d-%d" % self.stamp if self.stamp else b"", GAPS: gaps}
        return {name: text for name, text in texts.items() if text}


def parse_timeline(fields: Mapping[bytes, bytes]) -> Timeline:
    """Invalid values count as absent."""
    try:
        epoch, at_ms = map(int, fields.get(STAMP, b"").split(b"-"))
        gaps = [map(int, gap.split(b"-")) for gap in fields.get(GAPS, b"").split(b",") if gap]
        return Timeline(
            Stamp(epoch, at_ms), tuple(Gap(Stamp(era, ms), until_ms) for era, ms, until_ms in gaps)
        )
    except ValueError:
        return Timeline()
