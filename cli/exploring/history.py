"""What exploring has learnt from the earlier tests of a session."""

from __future__ import annotations

from collections import defaultdict

from shoal.cli.exploring.baseline import Baseline
from shoal.cli.exploring.identities import Identity

_MAX_FINDINGS_PER_CODE = 3
"""How often the same code is reported with other keys. In some suites, each test has keys of its own."""


class History:
    def __init__(self, baseline: Baseline) -> None:
        self._baseline = baseline
        self._reported: defaultdict[str, set[str]] = defaultdict(set)
        """The lines of the confirmed findings, by `Identity.code`."""

    def accepting_line(self, identity: Identity) -> str | None:
        """Return the line of the baseline that accepts a fault, if there is one."""
        return next((each for each in (identity.line, identity.broad) if each in self._baseline), None)

    def is_reported(self, identity: Identity) -> bool:
        lines = self._reported[identity.code]
        return identity.line in lines or len(lines) >= _MAX_FINDINGS_PER_CODE

    def note_finding(self, identity: Identity) -> None:
        self._reported[identity.code].add(identity.line)
