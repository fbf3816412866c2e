"""Run schedules of stops and crashes on real processes of Shoal, Redis and Valkey.

Without --seeds, --seed or --replay, this prints the table of the staged schedules, and the exit status is 1
if the runs of one differ on some server. With them, the first server is judged by the others, and the status
is 1 if it repeatedly does worse. A result has the lost writes, revived keys and downtime of each shard.
"""

from __future__ import annotations

import argparse
import signal
import sys
from pathlib import Path

from tests.bench.schedules import staged
from tests.bench.schedules.generator import generate
from tests.bench.schedules.judge import judge_all
from tests.bench.schedules.schedule import Schedule
from tests.bench.schedules.servers import NAMES
from tests.bench.servers import PROGRAMS


def _schedule(text: str) -> Schedule:
    try:
        return Schedule.parse(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.schedules", description=__doc__)
    parser.add_argument(
        "--servers", nargs="+", choices=NAMES, help="a number is a release; sim and twin are simulated"
    )
    group = parser.add_argument_group("staged schedules")
    group.add_argument("--schedules", nargs="+", choices=staged.SCHEDULES, default=list(staged.SCHEDULES))
    group.add_argument("--runs", type=int, default=3, help="of each schedule on each server")
    group = parser.add_argument_group("random schedules")
    group.add_argument("--seeds", type=int, default=0, help="how many seeds to run")
    group.add_argument("--start", type=int, default=0, help="the first of them")
    group.add_argument("--seed", type=int, nargs="+", default=[], help="run these seeds")
    group.add_argument(
        "--replay", type=_schedule, nargs="+", default=[], metavar="SCHEDULE", help="as printed"
    )
    group.add_argument("--list", action="store_true", help="only print the schedules")
    group.add_argument(
        "--jobs", type=int, default=4, help="clusters of each server at a time; about 2 per core"
    )
    group.add_argument("--shrink", action="store_true", help="reduce each schedule that differs")
    group.add_argument("--logs", type=Path, metavar="FOLDER", help="keep the nodes' logs there")
    return parser


def main() -> int:
    parser = _parser()
    options = parser.parse_args()
    seeds = [*range(options.start, options.start + options.seeds), *options.seed]
    cases = {f"seed {seed}": generate(seed) for seed in seeds}
    cases |= {f"replay {number}": schedule for number, schedule in enumerate(options.replay, 1)}
    if not cases:
        servers = options.servers or ["shoal", "redis88", "valkey9"]
        if not PROGRAMS.keys() >= set(servers):
            parser.error("these servers run only random schedules")
        return int(not staged.print_table(options.schedules, servers, options.runs))
    if options.list:
        print(*(f"{name}: {schedule}" for name, schedule in cases.items()), sep="\n")
        return 0
    servers = list(dict.fromkeys(options.servers or ["shoal", "redis88"]))
    if len(servers) < 2 or options.jobs < 1:
        parser.error("this takes two servers or more, and at least one job")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    return int(not judge_all(cases, servers, options.jobs, shrinks=options.shrink, logs=options.logs))


if __name__ == "__main__":
    sys.exit(main())
