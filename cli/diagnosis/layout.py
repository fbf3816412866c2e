"""What a cluster with `cluster-layout` does next, and what it waits for."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from shoal.cli.diagnosis.finding import Finding
from shoal.cli.observe.survey import Member, Survey
from shoal.cluster.layout.planning.steps import IS_BUSY

_FIELDS = "cluster_layout", "cluster_layout_state", "cluster_layout_step", "cluster_layout_obstacle"
_STATES = {
    "changing": ("The cluster is on its way to cluster-layout {}.", "Nothing. It goes on by itself."),
    "waiting": (
        "The cluster cannot reach cluster-layout {} yet.",
        "If this lasts, start the missing nodes or correct the cause. It then goes on by itself.",
    ),
    "paused": (
        "No step is taken towards cluster-layout {}.",
        "To go on: CONFIG SET cluster-layout-paused no, on each node that has it.",
    ),
}


def unmet_layout(survey: Survey) -> Iterator[Finding]:
    """Each node has its own plan. The most common one is not that of a node that is cut off."""
    reports = [each.fields for each in survey.live.values() if each.fields.get("cluster_layout")]
    plans = Counter(tuple(fields.get(name, "") for name in _FIELDS) for fields in reports)
    for (layout, state, step, obstacle), _ in plans.most_common(1):
        if state not in _STATES:
            continue
        evidence = [step and f"Next step: {step}", obstacle and f"Waiting: {obstacle}"]
        summary, advice = _STATES["waiting" if state == "changing" and obstacle else state]
        if outsiders := _outsiders(survey):
            evidence = [f"{member} takes no part in the layout" for member in outsiders] + evidence
            advice = "Run Shoal 0.3 or later on all nodes. Until then, the others count these as silent."
        elif full := [text for text in (obstacle, *_last_failures(survey)) if "(OOM)" in text]:
            summary, evidence = _STATES["waiting"][0], [*evidence, f"Waiting: {full[0]}"]
            advice = "Raise maxmemory on the target, or set the former layout. It retries within a minute."
        elif obstacle.endswith(IS_BUSY) and _is_migrating(survey):
            summary, advice = _STATES["changing"]
            evidence = [f"{job.source} migrates slots to {job.target}" for job in survey.migrations]
        elif obstacle.startswith("too few keepers"):
            summary = "No migration can end, and no durable shard can fail over."
            advice = "Start the missing keepers. If they are gone for good, remove each with shoal del-node."
        warnings = {reading.fields.get("cluster_layout_warning") for reading in survey.live.values()}
        evidence += [f"Warning: {text}" for text in sorted(filter(None, warnings))]
        yield Finding(
            "layout", summary.format(layout), evidence, advice, list(survey.members), is_warning=True
        )


def _outsiders(survey: Survey) -> list[Member]:
    """From version 0.3 on, a member reports the layout even if it lacks the directive."""
    return [
        member
        for member, reading in survey.live.items()
        if "cluster_state" in reading.fields and "cluster_layout" not in reading.fields
    ]


def _is_migrating(survey: Survey) -> bool:
    """Whether slots move, and nothing is known to hold them up."""
    live, jobs = {member.id for member in survey.live}, survey.migrations
    return bool(jobs) and all({job.source, job.target} <= live and not job.message for job in jobs)


def _last_failures(survey: Survey) -> list[str]:
    """While a migration is repeated, the plan no longer says why the last attempt has failed."""
    ended = [job for reading in survey.live.values() for job in reading.migrations if job.state == "failed"]
    return [
        job.message
        for job in ended
        if any(job.target == each.target and job.slots & each.slots for each in survey.migrations)
    ]
