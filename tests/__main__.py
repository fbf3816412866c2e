"""Runs the checks and the tests.

    python -m tests                   the quick tests
    python -m tests lint              style, types and import contracts
    python -m tests rest              all other tests, more simulations, and passes in other modes
    python -m tests long              all of the above
    python -m tests -k routing        pytest with these arguments
    python -m tests only pure         the stages with these names; `seeds` stands for all long simulations
    python -m tests rest except pure  `rest` without the stages with these names

The quick tests need the extra `quick`, and the others `dev`: pip install -e '.[dev]' -c constraints.txt

tests/runner/selection.py says which tests are quick. With your own arguments, pytest uses one process
unless you add `-n`.

The compiled modules are rebuilt first if they are out of date. Without a C compiler, everything runs in pure
Python. With CI=true, that is an error instead.

No test is retried: a test that fails occasionally has found a bug, in the product or in itself. The seed on a
run's first line determines hypothesis's examples and, as PYTHONHASHSEED, the order of sets and large tables.
It is fixed, but `rest` and `long` draw a new one. To repeat a run, set `SHOAL_TEST_SEED`. The seeds of the
stages `new-seeds` and `more-new-seeds` follow from the commit.
"""

from __future__ import annotations

import hashlib
import os
import random
import shlex
import shutil
import subprocess
import sys
import sysconfig
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from enum import IntEnum
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO

from shoal.node import implementation
from tests.runner import checkout, selection
from tests.runner.huge_pages import HUGE_PAGES

ROOT = Path(__file__).resolve().parent.parent
LINT_IMPORTS = "from importlinter.cli import lint_imports_command; lint_imports_command()"
BUILD = ("setup.py", "--quiet", "build_ext", "--inplace")
SEEDS, MORE_SEEDS, PLAIN_SEEDS = 6, 144, 60
"""The numbers of simulations with fixed seeds."""
NEW_SEEDS = 120
"""The simulations in each of the two stages whose seeds differ with each commit."""
BY_FILE = ("--dist", "loadfile", "--no-loadscope-reorder", "--max-worker-restart=0")
"""By default xdist ends with the files that have the fewest tests, which may be slow.
It would also retry a test that has ended its worker."""
NODES_AND_TOOL = ("tests/cli", "tests/processes")
LOCAL_SERVERS = "tests/cli/local"
ALL_RELEASES = "tests/processes/cluster/test_all_releases.py"
CLIENTS = (LOCAL_SERVERS, ALL_RELEASES, "tests/clients", "tests/embedded", "tests/observing", "tests/torture")
"""All these mostly wait for real nodes. The others compute in the gaps."""
WAITING_WORKERS = min((os.cpu_count() or 1) + 1, 5)
"""Nodes and their clients use CPU time for as long as they run. So tests that delay each other cost more."""
ARCHITECTURE = "tests/architecture"
SCENARIOS = "tests/sim"
LAYOUTS = "tests/sim/layout_runs"
"""The scenarios of self-managing clusters, which cost half as much as all others together."""
SAME_IN_PURE_PYTHON = (
    "tests/differential/test_bad_input.py",
    "tests/differential/test_command_keys.py",
    "tests/differential/test_command_table.py",
    "tests/differential/test_script_libraries.py",
    "tests/unit/dataset/algorithms/test_glob.py",
    "tests/unit/plug_ins/test_type_kit.py",
    "tests/unit/runtime/disk/test_aof_faults.py",
    "tests/unit/runtime/disk/test_aof_loading.py",
    "tests/unit/runtime/test_overlapping_jobs.py",
    "tests/unit/test_lazy_dataclasses.py",
)
"""Slow tests of code that mostly has no compiled version."""
PURE_TESTS = (
    *("-n", "2", *BY_FILE, "--hypothesis-profile=half", "tests/differential", "tests/unit"),
    "tests/modules/json/test_documents.py::test_no_path_breaks_a_write",
    "tests/modules/time_series/test_against_oracle.py::test_doubles_of_every_size_are_printed_alike",
    *(f"--ignore={path}" for path in SAME_IN_PURE_PYTHON),
)
WITHOUT_LINUX_TESTS = (
    *("-n", "4", *BY_FILE, "tests/embedded/test_server.py"),
    "tests/processes/cluster/test_fast_failover.py",
    "tests/processes/migration/test_migrate.py",
    "tests/processes/server/test_hostile_clients.py",
    "tests/processes/tls/test_connections.py",
)
"""The tests that depend most on the poller, for a pass that hides what macOS lacks."""
PLAIN_MODE_TESTS = (
    *("-n", "2", *BY_FILE, "--hypothesis-profile=half"),
    *(
        f"tests/differential/test_{name}.py"
        for name in ("acl", "agreed_replies", "all_types", "functions", "keys", "pubsub", "scripts")
    ),
    "tests/differential/test_blocking.py::test_clients_blocked_on_several_keys_are_served_as_in_redis",
)
"""The differential tests in which a plain port does more than pass bytes on."""


class Lane(IntEnum):
    """The stages of a lane run in turn, and the lanes run side by side. The value is the lane's niceness."""

    FOREGROUND = 0
    BACKGROUND = 8
    """For checks that mostly compute. They give way to real nodes, but their own time limits still hold."""
    IDLE = 19
    """For simulations, which have no time limit. They take the CPU time that the other lanes leave."""


@dataclass(frozen=True)
class Stage:
    """One run of Python."""

    arguments: Sequence[str]
    variables: dict[str, str] = field(default_factory=dict)
    lane: Lane = Lane.FOREGROUND


@dataclass(frozen=True)
class Outcome:
    name: str
    status: int
    seconds: float
    cpu_seconds: float
    """Includes every descendant that its parent has waited for."""

    def __str__(self) -> str:
        verdict = f"exit {self.status}" if self.status else "ok"
        return f"== {self.name}: {verdict}, {self.seconds:.1f} s, CPU {self.cpu_seconds:.1f} s"


Stages = dict[str, Stage]

STATIC_CHECKS = {
    "ruff": Stage(("-m", "ruff", "check", ".")),
    "format": Stage(("-m", "ruff", "format", "--check", ".")),
    "mypy": Stage(("-m", "mypy"), lane=Lane.BACKGROUND),
    "imports": Stage(("-c", LINT_IMPORTS)),
    "cython-lint": Stage(("-m", "tests.lint_cython")),
}


def can_compile() -> bool:
    compiler = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC"))[0]
    return bool(shutil.which(compiler)) and Path(sysconfig.get_path("include"), "Python.h").exists()


def runs_pure() -> bool:
    """Whether the user has chosen pure Python, or has no other choice. CI must test the compiled modules."""
    may_fall_back = implementation.MAY_FALL_BACK and os.environ.get("CI") != "true"
    lacks_modules = implementation.FALLBACK_REASON is not None and not can_compile()
    return implementation.WANTS_PURE or (may_fall_back and lacks_modules)


def quick_stages(pytest: Sequence[str]) -> Stages:
    """What `python -m tests` runs."""
    return {
        "simulator": _simulator(0, SEEDS, lane=Lane.BACKGROUND),
        "pytest": Stage((*pytest, "-n", "3", *BY_FILE, "--durations=10", "-m", selection.QUICK)),
    }


def remaining_stages(pytest: Sequence[str]) -> Stages:
    """What the long run adds.

    The first six have each test that is not quick, once. `architecture` also has the quick tests of its
    folder, so that CI can check all rules before it starts anything long.
    """
    rest = (*pytest, *BY_FILE, "--durations=10", "-m", selection.REST)
    in_other_stages = [f"--ignore={path}" for path in (ARCHITECTURE, SCENARIOS, *NODES_AND_TOOL, *CLIENTS)]
    in_clients = [f"--ignore={path}" for path in (LOCAL_SERVERS, ALL_RELEASES)]
    first_new = first_new_seed(ROOT)
    stages = {
        "architecture": Stage((*pytest, *BY_FILE, "--durations=10", "-n", "2", ARCHITECTURE)),
        "processes": Stage((*rest, "-n", str(WAITING_WORKERS), *NODES_AND_TOOL, *in_clients)),
        "clients": Stage((*rest, "-n", str(WAITING_WORKERS), *CLIENTS)),
        "slow": Stage((*rest, "-n", "2", *in_other_stages), lane=Lane.BACKGROUND),
        "scenarios": Stage((*rest, "-n", "2", SCENARIOS, f"--ignore={LAYOUTS}"), HUGE_PAGES, Lane.BACKGROUND),
        "layouts": Stage((*rest, "-n", "2", LAYOUTS), HUGE_PAGES, Lane.BACKGROUND),
        "new-seeds": _simulator(first_new, NEW_SEEDS, "--mix"),
        "more-new-seeds": _simulator(first_new + NEW_SEEDS, NEW_SEEDS, "--mix"),
        "more-seeds": _simulator(SEEDS, MORE_SEEDS),
        "plain-seeds": _simulator(0, PLAIN_SEEDS, "--preset=episodes"),
        "plain-mode": Stage((*pytest, *PLAIN_MODE_TESTS), {"SHOAL_PLAIN_MODE": "1"}),
    }
    if sys.platform == "linux":
        stand_in = str(ROOT / "tests/without_linux")
        stages["without-linux"] = Stage((*pytest, *WITHOUT_LINUX_TESTS), {"PYTHONPATH": stand_in})
    if not runs_pure():
        stages |= _pure_stages(pytest)
    return stages


def _pure_stages(pytest: Sequence[str]) -> Stages:
    """The pass in pure Python. A quick run without a compiler includes `pure-quick` and `pure-seeds`."""
    pure = {"SHOAL_PURE": "1"}
    return {
        "pure": Stage((*pytest, *PURE_TESTS, "-m", selection.REST), pure, Lane.BACKGROUND),
        "pure-quick": Stage((*pytest, *PURE_TESTS, "-m", selection.QUICK), pure, Lane.BACKGROUND),
        "pure-seeds": Stage(_simulator(0, SEEDS).arguments, pure, Lane.BACKGROUND),
    }


def _simulator(first: int, count: int, *options: str, lane: Lane = Lane.IDLE) -> Stage:
    return Stage(("-m", "tests.sim", "--start", str(first), "--seeds", str(count), *options), lane=lane)


def first_new_seed(root: Path) -> int:
    """A number that follows from the commit, or without git from the sources of the node."""
    source = _commit(root) or b"".join(
        path.read_bytes()
        for package in ("cluster", "node")
        for path in sorted(root.glob(f"{package}/**/*.py"))
    )
    return 2 * NEW_SEEDS * int.from_bytes(hashlib.sha256(source).digest()[:3])


def _commit(root: Path) -> bytes:
    """Empty without git. `--git-dir` keeps git from finding a repository that surrounds an unpacked copy."""
    command = ["git", f"--git-dir={root / '.git'}", "rev-parse", "--verify", "--quiet", "HEAD"]
    try:
        return subprocess.run(command, capture_output=True, check=False).stdout
    except FileNotFoundError:
        return b""


def chosen_stages(arguments: list[str], seed: str) -> Stages:
    """The stages that a command line asks for."""
    pytest = (*selection.PYTEST, f"--hypothesis-seed={seed}")
    match arguments:
        case [] | ["quick"]:
            return quick_stages(pytest)
        case ["lint"]:
            return STATIC_CHECKS
        case ["rest"]:
            return remaining_stages(pytest)
        case ["rest", "except", *names]:
            stages = remaining_stages(pytest)
            excepted = _named_stages(names, stages)
            return {name: stage for name, stage in stages.items() if name not in excepted}
        case ["long"]:
            return STATIC_CHECKS | quick_stages(pytest) | remaining_stages(pytest)
        case ["only", *names]:
            return _named_stages(names, chosen_stages(["long"], seed))
        case ["quick", *more]:
            arguments = ["-m", selection.QUICK, *more]
    return {"pytest": Stage((*pytest, *arguments))}


def _named_stages(names: list[str], stages: Stages) -> Stages:
    """The stages with these names. `seeds` stands for all of the idle lane."""
    groups = {name: [name] for name in stages}
    groups["seeds"] = [name for name, stage in stages.items() if stage.lane is Lane.IDLE]
    if not names or not groups.keys() >= set(names):
        raise SystemExit(f"Name some of these stages: {' '.join(groups)}")
    return {member: stages[member] for name in names for member in groups[name]}


def chosen_seed(arguments: list[str]) -> str:
    explores = arguments[:1] in (["rest"], ["long"])
    default = str(random.randrange(2, 1 << 32)) if explores else selection.SEED
    return os.environ.get("SHOAL_TEST_SEED") or default


def main(arguments: list[str]) -> int:
    """Run every stage, even after a failure. Returns the exit status."""
    if {"-h", "--help"} & set(arguments):
        print(__doc__)
        return 0
    seed = chosen_seed(arguments)
    stages = chosen_stages(arguments, seed)
    if not checkout.has_links():
        raise SystemExit(checkout.LACKS_LINKS)
    if stages.keys() & STATIC_CHECKS.keys() and not find_spec("ruff"):
        raise SystemExit("The linters are not installed. Run: pip install -e '.[dev]' -c constraints.txt")
    print(f"== SHOAL_TEST_SEED={seed}", flush=True)
    os.environ |= {"PYTHONHASHSEED": seed, "SHOAL_REQUIRE_COMPILED": "1"}
    if runs_pure():
        if not implementation.WANTS_PURE:
            print("== Testing pure Python only, because a C compiler or Python's header files are missing.")
        os.environ["SHOAL_PURE"] = "1"
    elif implementation.FALLBACK_REASON and _run("build", Stage(BUILD)).status:
        print("FAILED: build. To test only the pure Python version, set SHOAL_PURE=1.")
        return 1
    with ThreadPoolExecutor(1) as background, ThreadPoolExecutor(1) as idle:
        threads = {Lane.BACKGROUND: background, Lane.IDLE: idle}
        later = [
            threads[stage.lane].submit(_run_buffered, name, stage)
            for name, stage in stages.items()
            if stage.lane in threads
        ]
        if arguments in ([], ["long"]):
            _compile_tests()
        outcomes = [_run(name, stage) for name, stage in stages.items() if stage.lane is Lane.FOREGROUND]
        outcomes += [each.result() for each in later]
    print("\n== summary", *outcomes, sep="\n")
    failed = [outcome.name for outcome in outcomes if outcome.status]
    known = chosen_stages(["long"], seed)
    for name in failed:
        again = ["only", name] if stages[name] == known.get(name) else arguments
        if stages[name].arguments[1].startswith("tests.sim") and not stages[name].variables:
            print(f"To repeat {name}: python {shlex.join(stages[name].arguments)}")
        else:
            print(f"To repeat {name}: SHOAL_TEST_SEED={seed} python -m tests {shlex.join(again)}")
    print(f"FAILED: {', '.join(failed)}" if failed else "all checks passed", flush=True)
    return 1 if failed else 0


def _compile_tests() -> None:
    """Cache the tests' bytecode, or all workers would compile them at once. The workers report any errors."""
    command = [sys.executable, *selection.PYTEST, "--collect-only"]
    subprocess.run(command, cwd=ROOT, capture_output=True, check=False)


def _run(name: str, stage: Stage) -> Outcome:
    print(f"== {name}", flush=True)
    outcome = measure(name, stage)
    print(outcome, flush=True)
    return outcome


def _run_buffered(name: str, stage: Stage) -> Outcome:
    """Like `_run`, but print all output at the end, so that it does not mix with that of another lane."""
    with TemporaryFile("w+", errors="replace") as output:
        outcome = measure(name, stage, output)
        output.seek(0)
        print(f"\n== {name}\n{output.read()}{outcome}", flush=True)
    return outcome


def measure(name: str, stage: Stage, output: IO[str] | None = None) -> Outcome:
    """Run a stage at its lane's priority. `wait4` tells its CPU time apart from that of the other lanes."""
    command = ["nice", "-n", str(stage.lane.value), sys.executable, *stage.arguments]
    variables = os.environ | stage.variables
    started = time.monotonic()
    with subprocess.Popen(command, cwd=ROOT, env=variables, stdout=output, stderr=output) as process:
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
    return Outcome(name, process.returncode, time.monotonic() - started, usage.ru_utime + usage.ru_stime)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
