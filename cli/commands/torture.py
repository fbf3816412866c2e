"""`shoal torture`: test a throwaway cluster under faults."""

from __future__ import annotations

import random
import shutil
import tempfile
from argparse import Namespace
from collections import Counter
from pathlib import Path
from statistics import fmean

import trio

from shoal.cli.console.output import Json, Printer
from shoal.cli.errors import CliError
from shoal.cli.local.choice import find_server
from shoal.cli.tasks import first_of, stop_signals
from shoal.cli.torture.checkers import Anomaly
from shoal.cli.torture.options import (
    LAYOUT_FAULTS,
    MOVING_FAULTS,
    MULTI_SHARD_OPERATIONS,
    OVERLAPPING_FAULTS,
    PLANNED_OPERATIONS,
    SYNC_FAULTS,
    FaultKind,
)
from shoal.cli.torture.plan import Settings
from shoal.cli.torture.report import describe_round, print_counts, print_round, save_round
from shoal.cli.torture.results import Incident, Round
from shoal.cli.torture.rounds import StartError, run_round


def _read_shape(options: Namespace) -> tuple[int, int]:
    """The number of primaries, and of replicas for each."""
    if not options.single_shard:
        return options.primaries or 3, 1 if options.replicas is None else options.replicas
    if options.primaries:
        raise CliError("--single-shard has one primary; leave out --primaries")
    if options.replicas == 0:
        raise CliError("--single-shard needs replicas; leave out --replicas 0")
    return 1, options.replicas or 2


def _read_faults(options: Namespace, primaries: int, replicas: int) -> list[FaultKind]:
    """Return the requested kinds of fault, or all that the other options allow. Raises CliError."""
    needs = (
        (SYNC_FAULTS, "--maxmemory and replicas", options.maxmemory and replicas),
        (OVERLAPPING_FAULTS, "--durable", options.durable),
        (LAYOUT_FAULTS, "--self-managing", options.self_managing),
        ((*MOVING_FAULTS, *MULTI_SHARD_OPERATIONS), "several shards", primaries > 1),
    )
    unmet = {kind: need for kinds, need, is_met in needs if not is_met for kind in kinds}
    for kind in options.faults or ():
        if kind in unmet:
            raise CliError(f"the fault {kind} needs {unmet[kind]}")
    return options.faults or [kind for kind in FaultKind if kind not in (*unmet, *PLANNED_OPERATIONS)]


def _check_planned(settings: Settings) -> None:
    """Raise CliError for what a round of planned operations does not support."""
    for kind in settings.faults:
        if kind not in (*PLANNED_OPERATIONS, FaultKind.RESHARD, FaultKind.KILL):
            raise CliError(f"planned operations can be mixed with kill, but not with {kind}")
    if settings.self_managing or settings.wait or settings.maxmemory:
        raise CliError("planned operations do not work with --self-managing, --wait or --maxmemory")


def read_settings(options: Namespace) -> Settings:
    primaries, replicas = _read_shape(options)
    if (options.durable or options.wait) and not replicas:
        raise CliError("--durable and --wait need replicas; leave out --replicas 0")
    if options.linearizable_reads and not options.durable:
        raise CliError("--linearizable-reads needs --durable")
    if options.self_managing and not replicas:
        raise CliError("--self-managing needs replicas; leave out --replicas 0")
    if options.self_managing and (options.wait or options.maxmemory):
        raise CliError("--wait and --maxmemory need shards that keep their size; leave out --self-managing")
    settings = Settings(
        program=find_server(options.server),
        directives=options.directives,
        primaries=primaries,
        replicas=replicas,
        node_timeout_ms=options.node_timeout,
        self_managing=options.self_managing,
        plain=options.plain,
        durable=options.durable,
        linearizable_reads=options.linearizable_reads,
        seconds=options.seconds,
        interval=options.interval,
        faults=_read_faults(options, primaries, replicas),
        clients=options.clients,
        rate=options.rate,
        wait=options.wait,
        maxmemory=(options.maxmemory or 0) << 20,
    )
    if settings.is_planned:
        _check_planned(settings)
    return settings


async def run_torture(options: Namespace, printer: Printer) -> None:
    """Run all rounds. Fails if any of them failed."""
    settings = read_settings(options)
    first = random.randrange(10**6) if options.seed is None else options.seed
    seeds = range(first, first + options.rounds)
    # Catch signals before the first node starts, so that no node is left running.
    with trio.open_signal_receiver(*stop_signals()) as signals:

        async def interrupt() -> None:
            await anext(signals)
            raise KeyboardInterrupt

        await first_of(lambda: _run_rounds(settings, seeds, options.logs, printer), interrupt)


async def _run_rounds(settings: Settings, seeds: range, logs: str | None, printer: Printer) -> None:
    rounds: list[Json] = []
    totals: Counter[str] = Counter()
    availabilities: list[float] = []
    failed: list[str] = []
    for number, seed in enumerate(seeds, 1):
        printer.step(f"Round {number} of {len(seeds)}, seed {seed}")
        try:
            result, kept = await _run_in_new_directory(settings, seed, logs, printer)
        except StartError as problem:
            if not rounds:
                raise
            printer.error(f"Round {number}: {problem}.")  # the results so far are still wanted
            failed.append(str(seed))
            continue
        print_round(result, printer)
        if failures := result.failures():
            failed.append(str(seed))
        for reason in failures:
            printer.error(f"Round {number}: {reason}.")
        if kept:
            printer.line(f"The logs and the history are in {kept}")
        rounds.append({**describe_round(result), "directory": kept})
        totals.update(result.counts)
        availabilities.append(result.availability)
    availability = round(fmean(availabilities), 4)
    if len(seeds) > 1:
        printer.step(f"All {len(rounds)} rounds, with {totals['faults']} faults")
        print_counts(totals, availability, printer)
    if totals["lost"]:
        lost = f"Lost {totals['lost']:,} of {totals['acknowledged_writes']:,} acknowledged writes."
        printer.loss(lost, is_accepted=not failed)  # otherwise the mode under test allows it
    if undone := totals[Anomaly.UNDONE_POP] + totals[Anomaly.UNDONE_DELETION]:
        printer.loss(f"{undone:,} acknowledged pops or deletions were undone.", is_accepted=not failed)
    if failed:
        printer.error(f"The test failed. To repeat the faults, use --seed {' or '.join(failed)}.")
    else:
        printer.ok("No guarantee was broken, and all copies of the data are equal.")
    printer.document({"counts": totals, "availability": availability, "rounds": rounds})


async def _run_in_new_directory(
    settings: Settings, seed: int, logs: str | None, printer: Printer
) -> tuple[Round, str | None]:
    """Return the round, and its directory if that is kept."""

    def show_progress(incident: Incident) -> None:
        if printer.is_terminal:
            printer.line(f"    {incident.description}...")

    directory = _new_directory(seed, logs)
    keep = logs is not None
    try:
        result = await run_round(settings, seed, directory, show_progress)
        if keep := keep or bool(result.failures()):
            save_round(result, directory)
        return result, str(directory) if keep else None
    except StartError as problem:
        if keep := any(directory.iterdir()):
            raise StartError(f"{problem} (logs: {directory})", problem.details) from problem
        raise
    finally:
        if not keep:
            shutil.rmtree(directory, ignore_errors=True)


def _new_directory(seed: int, parent: str | None) -> Path:
    if parent is not None:
        Path(parent).mkdir(parents=True, exist_ok=True)
    return Path(tempfile.mkdtemp(prefix=f"shoal-torture-{seed}-", dir=parent)).absolute()
