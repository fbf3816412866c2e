"""Records the writes to each key and checks reads against them.

A value holds its key and a sequence number. There is one writer and any number of readers.
"""

from __future__ import annotations

import re
import threading
from dataclasses import dataclass, field

_VALUE = re.compile(rb"(?P<key>.+)#(?P<number>\d+)")


@dataclass
class History:
    """The last attempted and the last acknowledged sequence number of each key."""

    attempted: dict[bytes, int] = field(default_factory=dict)
    acknowledged: dict[bytes, int] = field(default_factory=dict)
    acknowledged_keys: list[bytes] = field(default_factory=list)
    """The keys of `acknowledged` as a list, for random sampling."""
    violations: list[str] = field(default_factory=list)
    reads: int = 0
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def next_value(self, key: bytes) -> bytes:
        """A value never written before, which may be read from now on."""
        number = self.attempted.get(key, 0) + 1
        self.attempted[key] = number
        return b"%b#%d" % (key, number)

    def acknowledge(self, key: bytes, value: bytes) -> None:
        """Record that a replica has the value. Later reads must not return an older one."""
        number = int(value.rpartition(b"#")[2])
        if key not in self.acknowledged:
            self.acknowledged_keys.append(key)
        self.acknowledged[key] = max(number, self.acknowledged.get(key, 0))

    def oldest_allowed(self, key: bytes) -> int:
        """Call this before sending a read, and pass the result to `check_read`."""
        return self.acknowledged.get(key, 0)

    def check_read(self, key: bytes, value: bytes | None, oldest: int) -> None:
        """Record a violation if the value was never written to the key, or is older than `oldest`."""
        found = _VALUE.fullmatch(value or b"")
        if value is None:
            wrong = oldest > 0
        else:
            wrong = (
                found is None
                or found["key"] != key
                or not oldest <= int(found["number"]) <= self.attempted.get(key, 0)
            )
        with self._lock:
            self.reads += 1
            if wrong:
                newest = self.attempted.get(key, 0)
                self.violations.append(
                    f"{key!r} read as {value!r}; allowed are numbers from {oldest} to {newest}"
                )
