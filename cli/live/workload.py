"""What the nodes spend their time on: commands, errors and the slow log."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from heapq import nlargest

from shoal.cli.console.output import escape
from shoal.cli.live.overview import CommandRow, ErrorRow, SlowRow
from shoal.cli.observe.cluster_poll import ClusterPoll, Member
from shoal.cli.observe.wording import listing

ROWS_SHOWN = 8
SLOW_COMMANDS_KEPT = 100


def command_rows(poll: ClusterPoll) -> list[CommandRow]:
    """The commands that took the most time on the primaries in the last rounds.

    The commands for polling are left out. The tool subtracts its own calls, but not those of a second
    dashboard or a health check, which cost more than a light application does.
    """
    calls: Counter[str] = Counter()
    times: Counter[str] = Counter()
    rates: defaultdict[str, float] = defaultdict(float)
    for member in poll.primaries:
        if (report := member.report) is None:
            continue
        seconds = sum(each.seconds for each in report.activities)
        for activity in report.activities:
            for name, count in activity.counts.calls.items():
                if name not in report.polling_commands:
                    times[name] += activity.counts.microseconds[name]
                    calls[name] += count
                    rates[name] += count / seconds
    return [
        CommandRow(command_title(name), rates[name], time / calls[name], time / (times.total() or 1))
        for name, time in times.most_common(ROWS_SHOWN)
    ]


def command_title(name: str) -> str:
    return escape(name.upper().replace("|", " "))


def error_rows(poll: ClusterPoll) -> list[ErrorRow]:
    by_code: defaultdict[str, Counter[Member]] = defaultdict(Counter)
    for member, report in poll.live.items():
        for activity in report.activities:
            for code, count in activity.counts.errors.items():
                by_code[code][member] += count
    rows = (
        ErrorRow(code, nodes.total(), listing(member for member, _ in nodes.most_common()))
        for code, nodes in by_code.items()
    )
    return nlargest(ROWS_SHOWN, rows, key=lambda row: row.count)


class MergedSlowLog:
    """The newest slow commands of all nodes. They outlive a node, whose last ones may explain its end."""

    def __init__(self) -> None:
        self._rows: dict[tuple[int, str, int], SlowRow] = {}

    def update(self, poll: ClusterPoll) -> list[SlowRow]:
        oldest = min(self._rows) if len(self._rows) == SLOW_COMMANDS_KEPT else ()
        for member, report in poll.live.items():
            for each in report.slow_commands or ():
                if (key := (each.time, member.id, each.id)) > oldest and key not in self._rows:
                    command = escape(each.command)
                    client = escape(each.client)
                    self._rows[key] = SlowRow(each.time, str(member), each.microseconds, command, client)
        self._rows = {key: self._rows[key] for key in nlargest(SLOW_COMMANDS_KEPT, self._rows)}
        return list(self._rows.values())


def slow_note(poll: ClusterPoll) -> str:
    if not poll.live:
        return "New entries are unknown, because no node answers."
    lacking = [member for member, report in poll.live.items() if report.slow_commands is None]
    return missing_data(lacking, "SLOWLOG GET", "This needs SLOWLOG GET.")


def latency_note(poll: ClusterPoll) -> str:
    lacking = [member for member, report in poll.live.items() if report.counts.durations is None]
    return missing_data(
        lacking, "LATENCY HISTOGRAM", "This needs latency-tracking, on Shoal, Valkey or Redis 7."
    )


def missing_data(lacking: Sequence[Member], command: str, remedy: str) -> str:
    """Say why these nodes do not answer a command. `remedy` is for causes other than the user's rights."""
    if not lacking:
        return ""
    if any(member.report and command in member.report.forbidden for member in lacking):
        remedy = f"The user may not run {command}."
    return f"No data from {lacking[0] if len(lacking) == 1 else f'{len(lacking)} nodes'}. {remedy}"
