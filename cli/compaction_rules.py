"""Keep the compaction rules of time series through `shoal import` and `shoal restore`.

Redis leaves them out of a DUMP payload. A rule whose keys land on two shards stops.
So the missing rules are created after the keys are copied.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import NamedTuple

from shoal.cli.console.output import Printer, text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.client import Command
from shoal.cli.network.replies import Reply
from shoal.cli.topology.discovery import Cluster
from shoal.cli.transfer.router import Router
from shoal.cli.transfer.scan import scan
from shoal.cli.transfer.selection import ALL_KEYS, Selection
from shoal.cluster.slots import key_slot

_NAMED = 10


class UnreadableRulesError(CliError):
    """The source may have compaction rules, but refuses to list them."""


class Rule(NamedTuple):
    source: bytes
    destination: bytes
    aggregator: str | bytes
    duration_ms: int
    alignment_ms: int

    def __str__(self) -> str:
        return f"{text_of(self.source)} -> {text_of(self.destination)}"

    def command(self) -> Command:
        return "TS.CREATERULE", *self[:2], "AGGREGATION", *self[2:]


async def read_compaction_rules(source: Router, selection: Selection = ALL_KEYS) -> list[Rule]:
    """Return the rules of the selected database.

    Raises UnreadableRulesError.
    """
    known = await source.on_primaries(lambda node: node.call_many([("COMMAND", "INFO", "TS.INFO")]))
    if all(replies == [[None]] for replies in known.values()):
        return []
    rules: list[Rule] = []
    try:
        async with scan(source, selection._replace(type_name="TSDB-TYPE")) as key_lists:
            async for keys in key_lists:
                (infos,) = await source.call_each(keys, b"TS.INFO")
                for key, info in infos.items():
                    if isinstance(info, ReplyError) and info.code == "NOPERM":
                        raise info
                    rules += _rules_in(key, info)
    except ReplyError as error:
        if error.code != "ERR":  # which means that SCAN knows no such type or option
            raise UnreadableRulesError(
                f"cannot read the compaction rules of {source.cluster.seed}: {error}"
            ) from error
    return rules


def linked_keys(rules: Iterable[Rule]) -> list[list[bytes]]:
    """Group each series with those that its rules feed."""
    groups: dict[bytes, list[bytes]] = {}
    for rule in dict.fromkeys(rules):
        groups.setdefault(rule.source, [rule.source]).append(rule.destination)
    return list(groups.values())


class CompactionRuleCopier:
    """Creates the time series compaction rules that the cluster lacks, and records those that it refuses."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._created = 0
        self._late: list[Rule] = []
        """The rules that were created on a series with samples."""
        self.failures: dict[Rule, str] = {}

    async def copy(
        self,
        rules: Iterable[Rule],
        conflicts: Container[bytes],
        changing: Callable[[list[bytes]], AbstractAsyncContextManager[object]] = nullcontext,
    ) -> None:
        """Create the rules that the target lacks, each within `changing` for its two keys.

        Keys in `conflicts` were not copied, so they get no rule.
        """
        owners = self._cluster.key_owners()
        for rule in rules:
            if rule.source in conflicts or rule.destination in conflicts:
                continue
            target = self._cluster.key_connection(owners[key_slot(rule.source)][0])
            try:
                info = await target.call("TS.INFO", rule.source)
                present = _rules_in(rule.source, info)
                if all(each.destination != rule.destination for each in present):
                    async with changing([rule.source, rule.destination]):
                        await target.call(*rule.command())
                    self._created += 1
                    if _field(info, "totalSamples"):
                        self._late.append(rule)
            except ReplyError as error:
                self.failures[rule] = str(error)

    def report(self, printer: Printer, *, force: bool = False) -> None:
        """Print how many rules were created, and which ones the cluster refused."""
        if self._created:
            printer.line(f"Created {count(self._created, 'compaction rule')}.")
        if self._late:
            printer.loss(
                f"The open bucket of {count(len(self._late), 'compaction rule')} will count only later "
                f"samples, such as that of {self._late[0]}.",
                is_accepted=force,
            )
        if self.failures:
            some = ", ".join(map(str, list(self.failures)[:_NAMED]))
            reason = next(iter(self.failures.values()))
            amount = count(len(self.failures), "compaction rule")
            printer.error(f"Left out {amount}, such as {some} ({reason})")


def _field(info: Reply, wanted: str) -> Reply:
    fields = zip(info[::2], info[1::2], strict=False) if isinstance(info, list) else ()
    return next((value for name, value in fields if name in (wanted, wanted.encode())), None)


def _rules_in(key: bytes, info: Reply) -> list[Rule]:
    """Extract the compaction rules from a reply to TS.INFO."""
    listed = _field(info, "rules")
    if not isinstance(listed, list):
        return []
    rules = []
    for words in listed:
        match words:
            case [
                bytes() as destination,
                int() as duration,
                str() | bytes() as aggregator,
                int() as alignment,
            ]:
                rules.append(Rule(key, destination, aggregator, duration, alignment))
    return rules
