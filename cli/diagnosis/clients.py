"""Clients that do not know that they talk to a cluster.

A cluster client gets MOVED too, but only after slots have changed their owner, and then it loads the slot map
again. So MOVED counts only while the slots stay where they are.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import zip_longest
from math import inf

from shoal.cli.diagnosis.finding import Finding
from shoal.cli.diagnosis.slots import open_routes
from shoal.cli.observe.activity import Counts
from shoal.cli.observe.cluster_poll import ClusterPoll
from shoal.cli.observe.node_report import NodeReport
from shoal.cluster.state.history import CAPACITY, Kind, Note, Tag

SETTLED_SECONDS = 60
MIN_ROUNDS = 3
"""A cluster client that was idle during a reshard gets one burst of MOVED, for one pipeline."""
_MOVED_PER_RELOAD = 10
_RELOADS = ("cluster|slots", "cluster|shards")
"""A few clients use CLUSTER NODES, but so does every monitor."""
_MIN_IN_THE_PAST = {"MOVED": 10, "CROSSSLOT": 3}
_MIN_SHARE = 0.001
"""Each command of `redis-cli -c` can cause a MOVED. On a busy cluster, those are not worth a warning."""
_HOUSEKEEPING = re.compile(r"info|time|ping|replconf|.*\|.*")

_ONE_SHARD = "use a plain port (shoal up --plain), shoal up --single-shard or shoal up --standalone."
_EXPLANATIONS = {
    "MOVED": (
        "A client without cluster support does not follow MOVED, so only some of its keys work",
        "Use a cluster client, such as redis.RedisCluster. For one that needs a single server, as Celery and "
        f"Django's cache do, {_ONE_SHARD}",
    ),
    "CROSSSLOT": (
        "In a cluster, the keys of one command, transaction or script must be in the same slot",
        f"Give such keys a common hash tag, as in {{user:1}}:name. If you cannot change them, {_ONE_SHARD}",
    ),
}


def refused_now(poll: ClusterPoll) -> Iterator[Finding]:
    """Warn of a client that has got MOVED or CROSSSLOT in several of the last rounds."""
    by_node = [[each.counts for each in reversed(report.activities)] for report in poll.live.values()]
    rounds = list(zip_longest(*by_node, fillvalue=Counts()))
    for code in _EXPLANATIONS:
        errors = [sum(counts.errors[code] for counts in each) for each in rounds]
        if sum(map(bool, errors)) < MIN_ROUNDS:
            continue
        if code == "MOVED":
            reloads = sum(counts.calls[name] for each in by_node for counts in each for name in _RELOADS)
            if sum(errors) < _MOVED_PER_RELOAD * reloads or not _is_settled(poll, SETTLED_SECONDS):
                continue
        evidence = f"The nodes sent it {sum(errors):,} times in the last {len(rounds)} seconds"
        yield _finding(poll, code, f"A client keeps getting {code}.", evidence)


def may_be_refusing(poll: ClusterPoll) -> bool:
    """Whether it takes more rounds to tell if `refused_now` has a finding."""
    for report in poll.live.values():
        counts = report.activities[-1].counts if report.activities else report.counts
        if counts.errors.keys() & _EXPLANATIONS.keys() and len(report.activities) < MIN_ROUNDS:
            return True
    return False


def refused_earlier(poll: ClusterPoll, known: Sequence[Finding]) -> Iterator[Finding]:
    """Warn of a client that has given up by now, from the nodes' total error counts.

    MOVED counts only if no slot has ever moved, which only Shoal's events can show.
    """
    reports = poll.live.values()
    errors = sum((report.counts.errors for report in reports), Counter[str]())
    calls = sum((report.counts.calls for report in reports), Counter[str]())
    commands = sum(count for name, count in calls.items() if not _HOUSEKEEPING.fullmatch(name))
    has_all_events = all(each.events is not None and len(each.events) < CAPACITY for each in reports)
    causes = {finding.cause for finding in known}
    for code, least in _MIN_IN_THE_PAST.items():
        if errors[code] < max(least, _MIN_SHARE * commands) or _cause(code) in causes:
            continue
        evidence = f"The nodes have sent it {errors[code]:,} times"
        if code == "MOVED":
            if not (has_all_events and _is_settled(poll, inf)):
                continue
            evidence += ", although no slot has moved. Commands of shoal cli and redis-cli -c count too"
        evidence += ". CONFIG RESETSTAT clears the count"
        yield _finding(poll, code, f"Clients have been getting {code}.", evidence)


def _finding(poll: ClusterPoll, code: str, summary: str, evidence: str) -> Finding:
    reason, advice = _EXPLANATIONS[code]
    return Finding(_cause(code), summary, [evidence, reason], advice, list(poll.members), is_warning=True)


def _cause(code: str) -> str:
    return f"client-{code.lower()}"


def _is_settled(poll: ClusterPoll, seconds: float) -> bool:
    """Whether every slot has been served by the same node for this long."""
    if poll.migrations or open_routes(poll) or any(owner.report is None for owner in poll.owners):
        return False
    return all(each.is_ok and each.time - _last_change(each) >= seconds for each in poll.live.values())


def _last_change(report: NodeReport) -> float:
    """Return when a node last saw slots or keys move."""
    recorded = (event.last for event in report.events or () if _is_change_of_owner(event.note))
    return max(report.owners_changed_at, report.keys_moved_at, *recorded)


def _is_change_of_owner(note: Note) -> bool:
    """Whether an event makes nodes redirect clients. The first claim of an unowned slot does not."""
    return note.kind is Kind.FAILOVER or (note.kind is Kind.SLOTS and Tag.CLAIMED not in note.tags)
