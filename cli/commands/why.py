"""`shoal why`: explain the state of a node, a slot, a database, a key or the whole cluster."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import asdict, replace
from math import inf
from pathlib import Path

from shoal.cli.commands.watching import local_cluster, local_nodes, watching
from shoal.cli.console.output import Json, Printer
from shoal.cli.diagnosis.clients import MIN_ROUNDS, may_be_refusing, refused_earlier
from shoal.cli.diagnosis.finding import Finding
from shoal.cli.diagnosis.reachability import closed_plain_ports, restart_advice
from shoal.cli.diagnosis.root_cause import next_action, prefer_resume, with_lost_files
from shoal.cli.diagnosis.rules import Diagnosis, with_formatted_evidence
from shoal.cli.diagnosis.settings import examine_settings
from shoal.cli.diagnosis.subjects import Subject, find_subject, names_unlisted_node
from shoal.cli.errors import CliError, ConnectionLostError
from shoal.cli.local.membership import read_membership
from shoal.cli.local.ports import closed_ports
from shoal.cli.local.state import LocalCluster
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.observe.cluster_poll import ClusterPoll
from shoal.cli.observe.databases import database_rows
from shoal.cli.observe.observer import Observer
from shoal.cli.observe.wording import EventRow, describe_event, is_detail
from shoal.cli.sizes.single import Measured, measure_key, measure_slot
from shoal.cli.topology.health import with_names
from shoal.cli.topology.liveness import remedy_for_refusal
from shoal.cli.topology.names import NodeNames
from shoal.cli.topology.views import Topology
from shoal.cluster.slot_sets import ranges_of

_EVENTS_IN_JSON = 8
_EVENTS_SHOWN = 3
_MAX_ROUNDS = MIN_ROUNDS + 2


async def run_why(
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    *,
    text: str | None,
    kind: str | None,
    database: int,
    plain_port: int | None,
) -> int:
    """Diagnose the subject that `text` names, and return 1 if a problem affects it.

    Without a `text`, the subject is the selected database, or else the cluster.
    """
    observer, findings = await _investigate(seed, credentials)
    poll = observer.poll
    if local := local_cluster(seed):
        findings = _with_local_causes(poll, findings, local, plain_port)
    if text is None:
        text = f"db{database}" if database and poll.topology.whole_databases else "cluster"
    elif poll.is_cluster and names_unlisted_node(poll, text, kind):
        text = await NodeNames(seed, credentials).translate(text)
    subject = find_subject(poll, text, kind, database, observer.seed_node)
    measured = await _measure(poll, credentials, subject, text, database)
    if measured is not None:
        subject = replace(subject, facts=[*subject.facts, measured.fact])
    relevant = [finding for finding in findings if subject.is_affected(finding, poll)]
    problems = [finding for finding in relevant if not finding.is_warning]
    cautions = [finding for finding in relevant if finding.is_warning]
    action = next_action(problems or cautions)
    events = [
        each for each in observer.timeline.events if subject.appears_in(each.note) and not is_detail(each)
    ]
    rows = [describe_event(event, poll) for event in events[-_EVENTS_IN_JSON:]]
    needs_login = credentials.password is not None or credentials.tls is not None
    # A person wants the worst problem first. A mere warning follows the answer about a node, slot or key.
    has_findings_first = bool(problems or (cautions and subject.kind == "cluster"))
    if not has_findings_first:
        _print_facts(subject, poll.topology, printer)
    _print_findings([*problems, *cautions], action, poll.topology, printer, is_first=has_findings_first)
    if action is not None and needs_login:
        printer.line("The command needs the same login and TLS options as this one.")
    if has_findings_first:
        printer.line()
        _print_facts(subject, poll.topology, printer)
    whole = "cluster" if poll.is_cluster else "server"
    if not relevant:
        printer.ok(f"No problem affects this {whole if subject.kind == 'cluster' else subject.kind}.")
    if len(problems) < sum(not finding.is_warning for finding in findings):
        printer.warning(f"The {whole} has other problems: shoal why cluster {seed}")
    if relevant:
        _print_events(rows[-_EVENTS_SHOWN:], printer)
    printer.document(
        {
            "subject": subject.kind,
            "facts": [*subject.facts, *subject.notes],
            "bytes": measured.bytes if measured else None,
            "databases": [asdict(row) for row in database_rows(poll) if subject.slots >> row.slot & 1],
            "command": action.command if action else "",
            "loses_data": action is not None and action.loses_data,
            "findings": list(map(_as_json, problems)),
            "cautions": list(map(_as_json, cautions)),
            "events": [asdict(row) for row in rows],
        }
    )
    return 1 if problems else 0


async def _measure(
    poll: ClusterPoll, credentials: Credentials, subject: Subject, text: str, database: int
) -> Measured | None:
    """Measure a slot, a database or a key, unless that would have to wait for a node that is down."""
    if subject.kind not in ("slot", "database", "key"):
        return None
    slot = subject.slots.bit_length() - 1
    owner = poll.owner_of(slot) if poll.is_cluster else next(iter(poll.primaries), None)
    if owner is None or owner.report is None:
        return None
    address = owner.report.node.address
    if subject.kind == "key":
        return await measure_key(address, credentials, os.fsencode(text), database)
    return await measure_slot(address, credentials, slot)


def _with_local_causes(
    poll: ClusterPoll, findings: Sequence[Finding], local: LocalCluster, plain_port: int | None
) -> list[Finding]:
    """Add what only the folders and processes of a cluster of `shoal up` can tell."""
    members = read_membership(Path(local.directory), local)
    paused = {node: port for port, node in members.ids.items() if local.process_of(port).is_paused()}
    findings = [prefer_resume(each, paused) for each in findings]
    for each in closed_plain_ports(poll, closed_ports(local), plain_port):
        findings.append(with_formatted_evidence(each, poll))
    lost_ids = [entry.id for entry in members.lost.values()]
    return with_lost_files(poll, findings, lost_ids, local.ensure_command)


def _print_facts(subject: Subject, view: Topology, printer: Printer) -> None:
    for fact in subject.facts:
        if fact not in subject.details:
            printer.paragraph(with_names(fact, view, printer))
    for note in subject.notes:
        printer.paragraph(note)


def _print_events(rows: Sequence[EventRow], printer: Printer) -> None:
    if rows:
        printer.line()
        printer.step("Recent events")
    for row in rows:
        printer.paragraph(str(row))


def _print_findings(
    findings: Sequence[Finding], action: Finding | None, view: Topology, printer: Printer, *, is_first: bool
) -> None:
    """Print each cause with its advice, and then one line for each symptom.

    A warning also gets only one line while there is a problem to solve.
    Of the commands that can lose data, only that of `action` is shown, and after all other advice.
    """
    causes = [each for each in findings if not each.is_symptom] or findings
    causes = [each for each in causes if not each.is_warning] or causes
    for finding in causes:
        if not (is_first and finding is causes[0]):
            printer.line()
        _print_summary(finding, view, printer)
        for line in (*finding.evidence, f"What to do: {finding.advice}"):
            printer.paragraph(f"   {line}")
        if finding.safe_command:
            _print_command(finding.safe_command, printer)
        if finding.safe_command and finding.last_resort is not None and finding.last_resort.keeps_writes:
            printer.paragraph(f"   {finding.last_resort.warning}:")
            _print_command(finding.last_resort.command, printer)
    if action is not None and action.last_resort is not None and action.loses_data:
        if action is not causes[-1]:
            printer.line()
            printer.step(f"Last resort for: {action.summary}")
        printer.paragraph(f"   {action.last_resort.warning}:")
        printer.line(f"      {action.command}")
    if symptoms := [each for each in findings if each not in causes]:
        printer.line()
        printer.step("Related")
        for finding in symptoms:
            _print_summary(finding, view, printer)


def _print_command(command: str, printer: Printer) -> None:
    """Print a command line. Each command of a chain has its own row."""
    *earlier, last = command.split(" && ")
    for each in earlier:
        printer.line(f"      {each} &&")
    printer.line(f"      {last}")


def _print_summary(finding: Finding, view: Topology, printer: Printer) -> None:
    show = printer.warning if finding.is_warning else printer.error
    show(with_names(finding.summary, view, printer))


async def _investigate(seed: Address, credentials: Credentials) -> tuple[Observer, list[Finding]]:
    """Poll the cluster until lasting problems can be told from transient ones, and return them."""
    diagnosis = Diagnosis()
    try:
        async with watching(seed, credentials) as observer:
            diagnosis.update(observer.poll)
            for _ in range(_MAX_ROUNDS):
                if diagnosis.is_certain and not may_be_refusing(observer.poll):
                    break
                await observer.next_round(inf)
                diagnosis.update(observer.poll)
    except* CliError as lost:
        failure = lost.exceptions[0]
        if local_nodes(seed) and "Connection refused" in str(failure):
            raise ConnectionLostError(
                f"{seed} is down: its process is not running.", [restart_advice(seed)]
            ) from None
        if remedy := remedy_for_refusal(str(failure)):
            raise CliError(f"{seed} does not serve: {failure}", [remedy]) from None
        raise
    poll = observer.poll
    others = [*refused_earlier(poll, diagnosis.lasting), *await examine_settings(poll, credentials)]
    return observer, [*diagnosis.lasting, *(with_formatted_evidence(each, poll) for each in others)]


def _as_json(finding: Finding) -> Json:
    return {
        "cause": finding.cause,
        "summary": finding.summary,
        "evidence": finding.evidence,
        "advice": finding.full_advice,
        "command": finding.command,
        "loses_data": finding.loses_data,
        "nodes": finding.nodes,
        "slots": ranges_of(finding.slots),
        "can_stop_cluster": finding.can_stop_cluster,
        "is_warning": finding.is_warning,
        "is_symptom": finding.is_symptom,
    }
