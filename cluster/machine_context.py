"""The whole state of the cluster state machine.

A protocol keeps its in-memory state in a subclass of `Context`, in its own package. A rule declares the
narrowest context that it needs, so the type checker keeps it from the state of the layers above.
"""

from __future__ import annotations

from shoal.cluster.layout.context import LayoutContext
from shoal.cluster.replacement.context import ReplacementContext
from shoal.cluster.sentinel.context import SentinelContext


class MachineContext(LayoutContext, SentinelContext, ReplacementContext):
    """The one object that all rules of a node receive."""
