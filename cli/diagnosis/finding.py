"""One problem, with its evidence and its remedy."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Finding:
    cause: str
    """A fixed name, for scripts."""
    summary: str
    evidence: Sequence[str]
    advice: str
    nodes: Sequence[str] = ()
    slots: int = 0
    can_stop_cluster: bool = False
    is_warning: bool = False
    """The nodes work as they should, but a risk or a client needs attention."""
