"""Runs the checks that must pass before a change lands.

    python -m tests              style, types, import contracts, the tests and the simulator
    python -m tests long         the same, with the slowest tests and more generated inputs
    python -m tests quick        style, types, import contracts and the tests that start no server
    python -m tests -k routing   style, types, import contracts, and pytest with these arguments

The compiled modules are rebuilt first if they are out of date. The full run then repeats the unit
tests in pure Python, and some process tests without Linux's features.
Without a C compiler, set SHOAL_PURE=1.

`quick` also leaves out the tests that search many generated inputs. With your own arguments, pytest uses one
process unless you add `-n`.

No test is retried: a test that fails occasionally has found a bug, in the product or in itself. To repeat a
run, set `SHOAL_TEST_SEED` to the seed on its first line. The seed determines hypothesis's examples and, as
PYTHONHASHSEED, the order of sets and large tables.
"""

from __future__ import annotations

import os
import random
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from shoal.node import implementation

ROOT = Path(__file__).resolve().parent.parent
STYLE: tuple[tuple[str, ...], ...] = (("ruff", "check", "."), ("ruff", "format", "--check", "."))
LINT_IMPORTS = "from importlinter.cli import lint_imports_command; lint_imports_command()"
LINT_CYTHON = "from cython_lint.cython_lint import main; raise SystemExit(main())"
CYTHON_FILES = [str(path) for suffix in ("pyx", "pxd") for path in ROOT.glob(f"node/**/*.{suffix}")]
STATIC_CHECKS = {
    "mypy": ("-m", "mypy"),
    "import contracts": ("-c", LINT_IMPORTS),
}
BUILD = ("setup.py", "--quiet", "build_ext", "--inplace")
SEEDS, LONG_SEEDS = 40, 200
BY_FILE = ("--dist", "loadfile", "--no-loadscope-reorder")
"""Keeps the order of tests/conftest.py. By default xdist ends with the smallest files, which may be slow."""
ALL_TESTS = ("-n", "6", *BY_FILE, "--durations=20")
"""Many tests mostly wait for the timeouts of real nodes, so it takes six workers to keep two cores busy."""
ONLY_IN_THE_LONG_RUN = (
    "tests/architecture/test_build.py::test_a_wheel_from_a_zip_archive_without_links_is_compiled",
    "tests/architecture/test_build.py::test_a_changed_header_rebuilds_exactly_the_modules_that_use_it",
    "tests/cli/test_side_by_side.py",
    "tests/processes/compatibility/test_rolling_move.py",
    "tests/sim/test_sim.py::test_a_planted_bug_is_found",
    "tests/torture/test_planted_bugs.py",
)
"""Slow tests of the checkers and the build, and the longest comparisons with real clusters."""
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
    *("-n", "3", *BY_FILE, "--hypothesis-profile=half", "tests/differential", "tests/unit"),
    "tests/modules/json/test_documents.py::test_no_path_breaks_a_write",
    "tests/modules/time_series/test_against_oracle.py::test_doubles_of_every_size_are_printed_alike",
    *(f"--ignore={path}" for path in SAME_IN_PURE_PYTHON),
)
WITHOUT_SEARCHES = ("-m", "not (hypothesis or exhaustive or peers)")
"""For the pure pass. `tests/unit/implementations` has already compared both versions on generated inputs."""
WITHOUT_LINUX_TESTS = (
    *("-n", "4", *BY_FILE, "-m", "not peers", "tests/embedded/test_server.py"),
    "tests/processes/cluster/test_fast_failover.py",
    "tests/processes/migration/test_migrate.py",
    "tests/processes/server/test_hostile_clients.py",
    "tests/processes/tls/test_connections.py",
)
"""The tests that depend most on the poller, for a pass that hides what macOS lacks."""
BACKGROUND = ("nice", "-n", "5")
"""Checks that only compute fill the gaps in which the tests wait, and give way to the tests' nodes."""
QUICK_TESTS = (
    *("-n", "2", *BY_FILE, "-m", "not (processes or peers or hypothesis or exhaustive)"),
    *("tests/architecture", "tests/cli", "tests/cluster", "tests/unit"),
)


def main(arguments: list[str]) -> int:
    """Run every check, even after a failure. Returns the exit status."""
    if {"-h", "--help"} & set(arguments):
        print(__doc__)
        return 0
    seed = os.environ.get("SHOAL_TEST_SEED") or str(random.randrange(1, 1 << 32))
    print(f"== SHOAL_TEST_SEED={seed}", flush=True)
    os.environ["PYTHONHASHSEED"] = seed
    is_long = arguments == ["long"]
    if is_long:
        arguments = []
    elif arguments[:1] == ["quick"]:
        arguments = [*QUICK_TESTS, *arguments[1:]]
    os.environ["SHOAL_REQUIRE_COMPILED"] = "1"
    if implementation.FALLBACK_REASON and _run("build", BUILD):
        print("FAILED: build. To test only the pure Python version, set SHOAL_PURE=1.")
        return 1
    pytest = ("-m", "pytest", f"--hypothesis-seed={seed}")
    failed = []
    for command in STYLE:
        failed += _run(" ".join(command), ("-m", *command))
    simulator = ("-m", "tests.sim", "--seeds", str(LONG_SEEDS if is_long else SEEDS))
    slow_checks = {"cython-lint": ("-c", LINT_CYTHON, *CYTHON_FILES), "simulator": simulator}
    checks = STATIC_CHECKS if arguments else STATIC_CHECKS | slow_checks
    left_out = () if is_long else [f"--deselect={test}" for test in ONLY_IN_THE_LONG_RUN]
    pure_tests = PURE_TESTS if is_long else (*PURE_TESTS, *WITHOUT_SEARCHES)
    with ThreadPoolExecutor(1) as background:
        results = [background.submit(_run_buffered, *check) for check in checks.items()]
        if not arguments:
            _compile_tests()
        failed += _run("pytest", (*pytest, *(arguments or (*ALL_TESTS, *left_out))))
        if not arguments and not implementation.WANTS_PURE:
            failed += _run("pytest in pure Python", (*pytest, *pure_tests), SHOAL_PURE="1")
        if not arguments and sys.platform == "linux":
            stand_in = str(ROOT / "tests/without_linux")
            failed += _run("pytest as on macOS", (*pytest, *WITHOUT_LINUX_TESTS), PYTHONPATH=stand_in)
        for result in results:
            failed += result.result()
    print(f"FAILED: {', '.join(failed)}" if failed else "all checks passed", flush=True)
    return 1 if failed else 0


def _compile_tests() -> None:
    """Cache the tests' bytecode, or all workers would compile them at once. The workers report any errors."""
    command = [sys.executable, "-m", "pytest", "--collect-only"]
    subprocess.run(command, cwd=ROOT, capture_output=True, check=False)


def _run(name: str, arguments: Sequence[str], **variables: str) -> list[str]:
    """Run Python with these arguments and environment variables. Returns `[name]` if it fails."""
    print(f"== {name}", flush=True)
    started = time.monotonic()
    status = subprocess.run([sys.executable, *arguments], cwd=ROOT, env=os.environ | variables).returncode
    print(_outcome(name, status, started), flush=True)
    return [] if status == 0 else [name]


def _run_buffered(name: str, arguments: Sequence[str]) -> list[str]:
    """Like `_run`, but at a low priority, and print all output at the end."""
    started = time.monotonic()
    done = subprocess.run(
        [*BACKGROUND, sys.executable, *arguments],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    print(f"\n== {name}\n{done.stdout}{_outcome(name, done.returncode, started)}", flush=True)
    return [] if done.returncode == 0 else [name]


def _outcome(name: str, status: int, started: float) -> str:
    return f"== {name}: {'ok' if status == 0 else f'exit {status}'}, {time.monotonic() - started:.1f} s"


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
