"""What a cluster with `cluster-layout` does next, and what it waits for.

That directive sets the number of shards and replicas. Each node plans the next step towards it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import takewhile

from shoal.cli.diagnosis.finding import Finding
from shoal.cli.diagnosis.reachability import forced_repair
from shoal.cli.observe.cluster_poll import ClusterPoll, Member
from shoal.cli.observe.node_report import NodeReport
from shoal.cli.observe.wording import slot_names
from shoal.cli.topology.migrations import Migration
from shoal.cli.topology.remedies import shell_command
from shoal.cluster.state.history import Kind
from shoal.support.error_texts import KnownError

_FIELDS = "cluster_layout", "cluster_layout_state", "cluster_layout_step", "cluster_layout_obstacle"
_RAISE_MAXMEMORY = "Raise maxmemory on the target, or set the former layout. It retries within a minute."
_RETRY_SECONDS = 65
"""A source retries a migration within this time, if the layout still needs it."""
_STATES = {
    "changing": (
        "The cluster is on its way to cluster-layout {}.",
        "Nothing, unless another problem blocks that step. It goes on by itself.",
    ),
    "waiting": (
        "The cluster cannot reach cluster-layout {} yet.",
        "If this lasts, correct what it waits for. It then goes on by itself.",
    ),
    "paused": (
        "No step is taken towards cluster-layout {}.",
        "End the pause when the maintenance is over.",
    ),
}


def failing_migrations(poll: ClusterPoll) -> Iterator[Finding]:
    """Report the layout's migrations that have failed more than once in a row, although both ends run."""
    for source, report in poll.live.items():
        if report.fields.get("cluster_layout_state") not in ("changing", "waiting"):
            continue
        failures = _unresolved_failures(report)
        if len(failures) < 2:
            continue
        last = failures[0]
        target = poll.members.get(last.target)
        if target not in poll.live:
            continue
        advice = (
            f"Check that {source} can reach the client port of {target} and log in there, and read the logs "
            "of both. It retries within a minute."
        )
        yield Finding(
            "failing-migration",
            f"The migration of {slot_names(last.slots)} from {source} to {target} keeps failing.",
            [f"The last {len(failures)} attempts have failed", last.message],
            _RAISE_MAXMEMORY if KnownError.IMPORT_OUT_OF_MEMORY.matches(last.message) else advice,
            [last.source, last.target],
            last.slots,
        )


def _unresolved_failures(source: NodeReport) -> list[Migration]:
    """Return a node's latest series of failed exports, newest first, which is how the node lists them.

    There is none if the node has stopped retrying, or if its current attempt has come further.
    """
    exports = [job for job in source.migrations if job.source == source.node.id]
    ended = [job for job in exports if not job.is_running]
    failures = list(takewhile(lambda job: job.state == "failed", ended))
    if not failures:
        return []
    if exports[0].is_running:
        has_come_further = exports[0].copied_bytes > max(job.copied_bytes for job in failures)
        return [] if has_come_further else failures
    events = source.recent_events(Kind.MIGRATION, source.node.id, _RETRY_SECONDS)
    awaits_retry = any(event.slots & failures[0].slots for event in events)
    return failures if awaits_retry else []


def unmet_layout(poll: ClusterPoll) -> Iterator[Finding]:
    """Warn while the cluster differs from its layout.

    Each node has its own plan. The most common one is reported, because a node that is cut off has another.
    """
    infos = [each.fields for each in poll.live.values() if each.fields.get("cluster_layout")]
    plans = Counter(tuple(fields.get(name, "") for name in _FIELDS) for fields in infos)
    if not plans:
        return
    layout, state, step, obstacle = max(plans, key=lambda plan: plans[plan])
    if state not in _STATES:
        return
    evidence = [step and f"Next step: {step}", obstacle and f"Waiting: {obstacle}"]
    summary, advice = _STATES["waiting" if state == "changing" and obstacle else state]
    command = ""
    last_resort = None
    if unsupported := _unsupported_nodes(poll):
        evidence = [f"{member} takes no part in the layout" for member in unsupported] + evidence
        advice = "Run Shoal on all nodes. Until then, the others count these as silent."
    elif state == "paused":
        command = shell_command("call", poll.topology.seed, "CONFIG", "SET", "cluster-layout-paused", "no")
    elif errors := list(filter(KnownError.IMPORT_OUT_OF_MEMORY.matches, (obstacle, *_last_failures(poll)))):
        summary = _STATES["waiting"][0]
        evidence.append(f"Waiting: {errors[0]}")
        advice = _RAISE_MAXMEMORY
    elif no_quorum := poll.reference.conditions.get("no-record-quorum"):
        summary = "No migration can end, and no durable shard can fail over."
        advice = "Start or reconnect the missing keepers of the fencing table."
        last_resort = forced_repair(poll) if poll.down_among(no_quorum.nodes) else None
    elif _is_migrating(poll):
        summary, advice = _STATES["changing"]
        evidence = [f"{job.source} migrates slots to {job.target}" for job in poll.migrations]
    warnings = {report.fields.get("cluster_layout_warning") for report in poll.live.values()}
    evidence += [f"Warning: {text}" for text in sorted(filter(None, warnings))]
    yield Finding(
        "layout",
        summary.format(layout),
        evidence,
        advice,
        list(poll.members),
        is_warning=True,
        safe_command=command,
        last_resort=last_resort,
    )


def _unsupported_nodes(poll: ClusterPoll) -> list[Member]:
    """Return the nodes that cannot take part in a layout: those of Redis and Valkey."""
    return [
        member
        for member, report in poll.live.items()
        if "cluster_state" in report.fields and "cluster_layout" not in report.fields
    ]


def _is_migrating(poll: ClusterPoll) -> bool:
    """Whether slots move, and nothing is known to hold them up."""
    live = {member.id for member in poll.live}
    jobs = poll.migrations
    return bool(jobs) and all({job.source, job.target} <= live and not job.message for job in jobs)


def _last_failures(poll: ClusterPoll) -> list[str]:
    """Return the errors of the migrations that are being retried. The plan does not show them meanwhile."""
    ended = [job for report in poll.live.values() for job in report.migrations if job.state == "failed"]
    return [
        job.message
        for job in ended
        if any(job.target == each.target and job.slots & each.slots for each in poll.migrations)
    ]
