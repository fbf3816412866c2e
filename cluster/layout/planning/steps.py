"""The planner's output: the next step, and the obstacle that blocks other work."""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple, TypeAlias

Obstacle: TypeAlias = str
"""Why some work has to wait, as CLUSTER INFO shows it in `cluster_layout_obstacle`."""


class Action(Enum):
    """The kinds of step. Each value is the template of its description."""

    REPLICATE = "{actor} becomes a replica of {other}"
    RELEASE = "{actor} gives up a copy that is not needed, and becomes a spare"
    HAND_OVER = "{actor} hands over to its replica {other}, in order to leave"
    FORGET = "{other} is forgotten"
    MIGRATE = "{actor} migrates slots to {other}"
    FINISH = "the change of the layout ends"
    SPREAD = "{actor} hands over to its replica {other}, to spread the primaries over the zones"
    # Only recovery.py plans these, because they can lose data.
    TAKE_OVER = "{actor} takes over without an election, because {other} is gone"
    FORGET_FAILED = "the nodes that are gone are forgotten"
    CLAIM = "{actor} takes slots whose keys are lost"


class Step(NamedTuple):
    """One change to the cluster."""

    action: Action
    actor: str = ""
    """The ID of the node that applies the step. Empty if every node does."""
    other: str = ""
    """The ID of the node that the action refers to, if any."""
    slots: int = 0
    """The slots to migrate or claim, as a bit set."""
    new_shard: str = ""
    """The ID of a shard that counts as new from now on: it is drained first, or filled to an even share."""

    @property
    def removes(self) -> str:
        """The ID of the node whose copy no longer counts after this step, if there is one."""
        return {Action.RELEASE: self.actor, Action.FORGET: self.other}.get(self.action, "")

    def __str__(self) -> str:
        return self.action.value.format(actor=self.actor, other=self.other)


class LayoutPlan(NamedTuple):
    """The result of planning. It has neither a step nor an obstacle while the cluster has its layout."""

    step: Step | None = None
    """The most urgent step that is possible now."""
    obstacle: Obstacle = ""
    """What other work waits for. It does not block `step`."""
    is_paused: bool = False
    """Whether some node has `cluster-layout-paused`. The step is then shown, but not applied."""

    @property
    def runnable_step(self) -> Step | None:
        return None if self.is_paused else self.step

    @property
    def state(self) -> str:
        """The value of `cluster_layout_state`."""
        if self.is_paused:
            return "paused"
        if self.step:
            return "changing"
        return "waiting" if self.obstacle else "ok"
