"""Runs the checks and the tests.

    python -m tests              the quick tests
    python -m tests lint         style, types and import contracts
    python -m tests rest         all other tests, more simulations, and passes in other modes
    python -m tests long         all of the above
    python -m tests -k routing   pytest with these arguments
    python -m tests only pure    the stages with these names

The quick tests need the extra `quick`, and the others `dev`: pip install -e '.[dev]' -c constraints.txt

tests/selection.py says which tests are quick. With your own arguments, pytest uses one process unless you
add `-n`.

The compiled modules are rebuilt first if they are out of date. Without a C compiler, everything runs in pure
Python. With CI=true, that is an error instead.

No test is retried: a test that fails occasionally has found a bug, in the product or in itself. The seed on a
run's first line determines hypothesis's examples and, as PYTHONHASHSEED, the order of sets and large tables.
It is fixed, but `rest` and `long` draw a new one. To repeat a run, set `SHOAL_TEST_SEED`. The seeds of the
stage `new-seeds` follow from the commit.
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
from importlib.util import find_spec
from pathlib import Path

from shoal.node import implementation
from tests import checkout, selection

ROOT = Path(__file__).resolve().parent.parent
LINT_IMPORTS = "from importlinter.cli import lint_imports_command; lint_imports_command()"
BUILD = ("setup.py", "--quiet", "build_ext", "--inplace")
SEEDS, MORE_SEEDS, NEW_SEEDS = 6, 144, 50
"""For the simulator. The first two are counted from 0, and the new ones differ with each commit."""
PLAIN_SEEDS = 60
BY_FILE = ("--dist", "loadfile", "--no-loadscope-reorder", "--max-worker-restart=0")
"""By default xdist ends with the files that have the fewest tests, which may be slow.
It would also retry a test that has ended its worker."""
WAITING = tuple(
    f"tests/{name}" for name in ("cli", "clients", "embedded", "observing", "processes", "torture")
)
"""These mostly wait for real nodes, so they get many workers. The others compute in the gaps."""
SAME_IN_PURE_PYTHON = (
    "tests/differential/test_bad_input.py",
    "tests/differential/test_command_keys.py",
    "tests/differential/test_command_table.py",
    "tests/differential/test_script_libraries.py",
    "tests/unit/dataset/algorithms/test_glob.py",
    "tests/unit/plug_ins/test_type_kit.py",
    "tests/unit/runtime/disk/test_aof_faults.py",
    "tests/unit/runtime/disk/test_aof_loading.py",
    "tests/unit/test_lazy_dataclasses.py",
)
"""Slow tests of code that mostly has no compiled version."""
PURE_TESTS = (
    *("-n", "2", *BY_FILE, "--hypothesis-profile=half", "tests/differential", "tests/unit"),
    "tests/architecture/test_plug_in_interface.py",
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
BACKGROUND = ("nice", "-n", "5")
"""Checks that only compute fill the gaps in which the tests wait, and give way to the tests' nodes."""


@dataclass(frozen=True)
class Stage:
    """One run of Python. The stages in the background run one after the other, beside the others."""

    arguments: Sequence[str]
    variables: dict[str, str] = field(default_factory=dict)
    in_background: bool = False


@dataclass(frozen=True)
class Outcome:
    name: str
    status: int
    seconds: float

    def __str__(self) -> str:
        return f"== {self.name}: {f'exit {self.status}' if self.status else 'ok'}, {self.seconds:.1f} s"


Stages = dict[str, Stage]

STATIC_CHECKS = {
    "ruff": Stage(("-m", "ruff", "check", ".")),
    "format": Stage(("-m", "ruff", "format", "--check", ".")),
    "mypy": Stage(("-m", "mypy"), in_background=True),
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
        "simulator": _simulator(0, SEEDS),
        "pytest": Stage((*pytest, "-n", "3", *BY_FILE, "--durations=10", "-m", selection.QUICK)),
    }


def remaining_stages(pytest: Sequence[str]) -> Stages:
    """What the long run adds. `processes` and `slow` have each test that is not quick, once."""
    rest = (*pytest, *BY_FILE, "--durations=10", "-m", selection.REST)
    stages = {
        "processes": Stage((*rest, "-n", "5", *WAITING)),
        "slow": Stage((*rest, "-n", "2", *(f"--ignore={path}" for path in WAITING)), in_background=True),
        "new-seeds": _simulator(first_new_seed(ROOT), NEW_SEEDS),
        "more-seeds": _simulator(SEEDS, MORE_SEEDS),
        "plain-seeds": Stage(
            ("-m", "tests.sim", "--preset=episodes", "--seeds", str(PLAIN_SEEDS)), in_background=True
        ),
        "plain-mode": Stage((*pytest, *PLAIN_MODE_TESTS), {"SHOAL_PLAIN_MODE": "1"}),
    }
    if sys.platform == "linux":
        stand_in = str(ROOT / "tests/without_linux")
        stages["without-linux"] = Stage((*pytest, *WITHOUT_LINUX_TESTS), {"PYTHONPATH": stand_in})
    if not runs_pure():
        stages["pure"] = Stage((*pytest, *PURE_TESTS), {"SHOAL_PURE": "1"})
        stages["pure-seeds"] = Stage(_simulator(0, SEEDS).arguments, {"SHOAL_PURE": "1"})
    return stages


def _simulator(first: int, count: int) -> Stage:
    return Stage(("-m", "tests.sim", "--start", str(first), "--seeds", str(count)), in_background=True)


def first_new_seed(root: Path) -> int:
    """A number that follows from the commit, or without git from the sources of the node."""
    source = _commit(root) or b"".join(
        path.read_bytes()
        for package in ("cluster", "node")
        for path in sorted(root.glob(f"{package}/**/*.py"))
    )
    return SEEDS + MORE_SEEDS + NEW_SEEDS * int.from_bytes(hashlib.sha256(source).digest()[:3])


def _commit(root: Path) -> bytes:
    """Empty without git. `--git-dir` keeps git from finding a repository that surrounds an unpacked copy."""
    command = ["git", f"--git-dir={root / '.git'}", "rev-parse", "--verify", "--quiet", "HEAD"]
    try:
        return subprocess.run(command, capture_output=True, check=False).stdout
    except FileNotFoundError:
        return b""


def chosen_stages(arguments: list[str], seed: str) -> Stages:
    """The stages that a command line asks for."""
    pytest = ("-m", "pytest", f"--hypothesis-seed={seed}")
    match arguments:
        case [] | ["quick"]:
            return quick_stages(pytest)
        case ["lint"]:
            return STATIC_CHECKS
        case ["rest"]:
            return remaining_stages(pytest)
        case ["long"]:
            return STATIC_CHECKS | quick_stages(pytest) | remaining_stages(pytest)
        case ["only", *names]:
            stages = chosen_stages(["long"], seed)
            if not names or not stages.keys() >= set(names):
                raise SystemExit(f"Name some of these stages: {' '.join(stages)}")
            return {name: stages[name] for name in names}
        case ["quick", *more]:
            arguments = ["-m", selection.QUICK, *more]
    return {"pytest": Stage((*pytest, *arguments))}


def chosen_seed(arguments: list[str]) -> str:
    explores = arguments in (["rest"], ["long"])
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
    with ThreadPoolExecutor(1) as background:
        later = [background.submit(_run_buffered, *each) for each in stages.items() if each[1].in_background]
        if arguments in ([], ["long"]):
            _compile_tests()
        outcomes = [_run(name, stage) for name, stage in stages.items() if not stage.in_background]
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
    command = [sys.executable, "-m", "pytest", "--collect-only"]
    subprocess.run(command, cwd=ROOT, capture_output=True, check=False)


def _run(name: str, stage: Stage) -> Outcome:
    print(f"== {name}", flush=True)
    started = time.monotonic()
    done = subprocess.run([sys.executable, *stage.arguments], cwd=ROOT, env=os.environ | stage.variables)
    print(outcome := Outcome(name, done.returncode, time.monotonic() - started), flush=True)
    return outcome


def _run_buffered(name: str, stage: Stage) -> Outcome:
    """Like `_run`, but at a low priority, and print all output at the end."""
    started = time.monotonic()
    done = subprocess.run(
        [*BACKGROUND, sys.executable, *stage.arguments],
        cwd=ROOT,
        env=os.environ | stage.variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    outcome = Outcome(name, done.returncode, time.monotonic() - started)
    print(f"\n== {name}\n{done.stdout}{outcome}", flush=True)
    return outcome


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
