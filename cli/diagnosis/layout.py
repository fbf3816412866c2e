"""What a cluster with `cluster-layout` does next, and what it waits for."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from shoal.cli.diagnosis.finding import Finding
from shoal.cli.observe.survey import Survey

_FIELDS = "cluster_layout", "cluster_layout_state", "cluster_layout_step", "cluster_layout_obstacle"
_STATES = {
    "changing": ("The cluster is on its way to cluster-layout {}.", "Nothing. It goes on by itself."),
    "waiting": (
        "The cluster cannot reach cluster-layout {} yet.",
        "If this lasts, remove what it waits for. It then goes on by itself.",
    ),
    "paused": (
        "No step is taken towards cluster-layout {}.",
        "To go on: CONFIG SET cluster-layout-paused no, on each node that has it.",
    ),
}


def unmet_layout(survey: Survey) -> Iterator[Finding]:
    """Each node has its own outlook. The most common one is not that of a node that is cut off."""
    outlooks = Counter(tuple(each.fields.get(name, "") for name in _FIELDS) for each in survey.live.values())
    for (layout, state, step, obstacle), _ in outlooks.most_common(1):
        if state in _STATES:
            summary, advice = _STATES["waiting" if state == "changing" and obstacle else state]
            yield Finding(
                "layout",
                summary.format(layout),
                [step and f"Next step: {step}", obstacle and f"Waiting: {obstacle}"],
                advice,
                list(survey.members),
                is_warning=True,
            )


def unfounded(survey: Survey) -> Iterator[Finding]:
    for member, reading in survey.live.items():
        if obstacle := reading.fields.get("cluster_founding_obstacle"):
            yield Finding(
                "no-cluster-yet",
                f"{member} is not in a cluster yet.",
                [f"Waiting: {obstacle}"],
                "Remove that obstacle. The node then founds a cluster, or joins one, by itself.",
                [member.id],
                can_stop_cluster=True,
            )
