"""The keys that an import or a comparison is about. No I/O."""

from __future__ import annotations

from typing import NamedTuple

from shoal.cli.network.client import Command


class Selection(NamedTuple):
    """The keys that match any of the glob patterns, or all keys if there is none."""

    patterns: tuple[bytes, ...] = ()
    type_name: str | None = None

    @property
    def scan_options(self) -> Command:
        """The options of SCAN, which takes only one pattern. Pass its keys through `narrow`."""
        match = ("MATCH", *self.patterns) if len(self.patterns) == 1 else ()
        return (*match, "TYPE", self.type_name) if self.type_name else match

    def narrow(self, scanned: list[bytes]) -> list[bytes]:
        return self.matching(scanned) if len(self.patterns) > 1 else scanned

    def matching(self, keys: list[bytes]) -> list[bytes]:
        """Return the keys whose names belong to the selection."""
        if not self.patterns or b"*" in self.patterns:  # for SCAN, it matches the empty name too
            return keys
        from shoal.node.dataset.algorithms.glob import select_matching  # it loads slowly

        found = {key for pattern in self.patterns for key in select_matching(pattern, keys)}
        return [key for key in keys if key in found]


ALL_KEYS = Selection()
