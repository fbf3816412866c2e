"""Run simulated clusters under faults: `python -m tests.sim --seeds 200`. Replay one with `--seed 17`."""

from __future__ import annotations

import argparse
import os
import signal
import sys
from collections import Counter
from collections.abc import Iterable
from concurrent.futures import BrokenExecutor, Executor, ProcessPoolExecutor
from dataclasses import replace

from tests.runner.huge_pages import HUGE_PAGES
from tests.sim.costs.meter import costs_in, report_costs
from tests.sim.harness.bugs import MAX_SEEDS, bugs_of
from tests.sim.harness.options import DEFAULT_SECONDS, LASTING_FAULTS, STORIES
from tests.sim.harness.presets import COVERAGE_REPORTS, PRESETS, VARIANTS
from tests.sim.harness.rule_probes import SEEDS_FOR_ALL_RULES, report_rules, run_directed_schedules
from tests.sim.harness.runs import Result, Settings, find_bug, prepare_worker, run_mixed

FEATURES = {
    "--durable": "durable mode",
    "--full": "nodes at maxmemory",
    "--small": "one or two shards, in which all nodes vote",
    "--layout": "a cluster that founds and manages itself",
    "--shared": "changes of shared users, libraries and directives",
    "--plain": "a client of the plain port, also in a whole database",
    "--migrations": "atomic migrations by an operator",
    "--volumes": "data files that are lost, or replaced by old ones",
    "--impatient": "clients that time out, hang up and retry",
    "--all": "all of these but --full and --small",
    "--liveness": "a fault that stays for good, after the others",
    "--fresh": "that fault alone, on a new cluster",
}
"""A share of the seeds has each. Its flag gives it to all."""
PROGRESS_EVERY = 250
FIRST_ROWS = ("seeds", "violations", "simulated seconds", "acknowledged writes", "lost writes")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.sim", description=__doc__)
    parser.add_argument("--seeds", type=int, default=20, help="how many seeds to run")
    parser.add_argument("--start", type=int, default=0, help="the first of them")
    parser.add_argument("--seconds", type=int, default=DEFAULT_SECONDS, help="simulated seconds of faults")
    for name, text in FEATURES.items():
        parser.add_argument(name, action="store_true", help=f"in all seeds: {text}")
    parser.add_argument("--story", choices=STORIES, default="", help="tell it in all seeds that it suits")
    parser.add_argument("--lasting", choices=LASTING_FAULTS, default="", help="the fault that stays for good")
    parser.add_argument("--preset", choices=PRESETS, default="", help="stage the faults of one subject")
    parser.add_argument("--mix", action="store_true", help="spread the seeds over all presets, as CI does")
    parser.add_argument(
        "--rules", action="store_true", help="fail if no schedule reaches a rule of the failover"
    )
    parser.add_argument("--only", default="", help="use one kind of that preset's faults or episodes")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="how many processes to use")
    parser.add_argument("--seed", type=int, help="run this one only and print its trace")
    parser.add_argument("--trace", type=int, default=60, help="how many last lines of it; 0 prints all")
    parser.add_argument("--plant", default="", metavar="BUG", help="run with a planted bug")
    parser.add_argument("--find-bugs", action="store_true", help="find each planted bug, or that of --plant")
    parser.add_argument("--focus", action="store_true", help="inject only what provokes the planted bug")
    arguments = parser.parse_args()
    if arguments.plant and arguments.plant not in bugs_of():
        parser.error(f"--plant takes one of: {' '.join(bugs_of())}")
    if arguments.only and arguments.only not in (variants := VARIANTS.get(arguments.preset, ())):
        parser.error(f"with this preset, --only takes: {' '.join(variants) or 'nothing'}")
    if arguments.focus and not (arguments.plant or arguments.find_bugs):
        parser.error("--focus needs --plant or --find-bugs")
    if arguments.mix and any(
        value != parser.get_default(name)
        for name, value in vars(arguments).items()
        if name not in ("mix", "seeds", "start", "jobs", "rules")
    ):
        parser.error("--mix takes only --seeds, --start, --jobs and --rules")
    if min(arguments.seeds, arguments.seconds, arguments.jobs) < 1:
        parser.error("--seeds, --seconds and --jobs must be positive")
    return arguments


def summarize(results: Iterable[Result], preset: str = "", *, requires_all_rules: bool = False) -> int:
    """Print the violations as they occur, and the totals at the end or after an interrupt."""
    default, durable, is_interrupted = Counter(), Counter(), False
    examples = {}
    try:
        for done, result in enumerate(results, 1):
            (durable if result.is_durable else default).update(result.counts)
            examples = dict.fromkeys(costs_in(result.counts), result.command) | examples
            if result.problem:
                print(result.problem, flush=True)
            if done % PROGRESS_EVERY == 0:
                print(f"{done} seeds done", file=sys.stderr)
    except (KeyboardInterrupt, BrokenExecutor):
        is_interrupted = True
        print("Interrupted. The totals cover the seeds up to the first unfinished one.")
    finally:
        total = default + durable
        print(f"{'':34}{'default':>12}{'durable':>12}{'total':>12}")
        rows = [row for row in total if isinstance(row, str)]  # the other counts are for the reports below
        others = sorted(rows, key=lambda row: (not row.startswith("lost"), row.startswith("CPU"), row))
        for row in dict.fromkeys([*FIRST_ROWS, *others]):
            print(f"{row:34}{default[row]:12,}{durable[row]:12,}{total[row]:12,}", flush=True)
    report_costs(total, examples)
    is_covered = preset not in COVERAGE_REPORTS or COVERAGE_REPORTS[preset](total)
    if requires_all_rules and not is_interrupted:
        total.update(run_directed_schedules())
    is_covered &= report_rules(total, requires_all=requires_all_rules)
    return 130 if is_interrupted else int(total["violations"] > 0 or not is_covered)


def find_bugs(pool: Executor, settings: Settings) -> int:
    searches, status = (
        [replace(settings, bug=name) for name in ([settings.bug] if settings.bug else bugs_of())],
        0,
    )
    for search, problem in zip(searches, pool.map(find_bug, searches), strict=True):
        print(problem or f"{search.bug} was not found in {MAX_SEEDS} seeds", flush=True)
        status |= not problem
    return status


def main() -> int:
    arguments = parse_arguments()
    features = tuple(flag[2:] for flag in FEATURES if getattr(arguments, flag[2:]))
    settings = Settings(
        arguments.seconds,
        features,
        arguments.plant,
        arguments.focus,
        arguments.story,
        arguments.preset,
        arguments.only,
        arguments.lasting,
    )
    if arguments.seed is not None:
        result = settings.run(arguments.seed, keeps_trace=True)
        print(*result.trace[-arguments.trace :], result.problem or "all invariants held", sep="\n")
        return int(bool(result.problem))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    pool = ProcessPoolExecutor(arguments.jobs, initializer=prepare_worker)
    try:
        if arguments.find_bugs:
            return find_bugs(pool, settings)
        seeds = range(arguments.start, arguments.start + arguments.seeds)
        if arguments.mix:
            is_long = arguments.seeds >= SEEDS_FOR_ALL_RULES
            return summarize(pool.map(run_mixed, seeds), requires_all_rules=arguments.rules or is_long)
        preset = "" if arguments.only else arguments.preset
        return summarize(pool.map(settings.run, seeds), preset, requires_all_rules=arguments.rules)
    finally:
        pool.shutdown(cancel_futures=True)


if __name__ == "__main__":
    # The order of keys decides where a snapshot is cut into packets, and so when they arrive.
    if os.environ.get("PYTHONHASHSEED") != "0":
        os.execve(sys.executable, sys.orig_argv, os.environ | HUGE_PAGES | {"PYTHONHASHSEED": "0"})
    sys.exit(main())
