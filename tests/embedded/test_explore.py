"""`--shoal-explore`, `--shoal-repeat` and `--shoal-check-cluster`, and their pages."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest

from tests.embedded.projects import run_pytest

pytestmark = pytest.mark.processes

ROOT, SUITES = Path(__file__).resolve().parents[2], Path(__file__).parent / "suites"


def save_examples(page: str, directory: Path) -> list[str]:
    """Save the files as a reader would, with their first line. Returns the printed reports."""
    text = (ROOT / page).read_text()
    for source, name in re.findall(r"```python\n(# (\S+)\n.*?)```", text, re.DOTALL):
        (directory / name).write_text(source)
    return re.findall(r"```text\n(.*?)```", text, re.DOTALL)


def run_suite(directory: Path, name: str, options: str, status: int) -> str:
    shutil.copy(SUITES / name, directory)
    return run_pytest(directory, name, *options.split(), status=status)


@pytest.mark.smoke
def test_the_readme_has_the_real_report_and_its_option_repeats_the_run(tmp_path: Path) -> None:
    """Its reader is in the repository, whose settings apply, and has not installed pytest-trio."""
    (report,) = save_examples("README.md", tmp_path)
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    assert len((tmp_path / "test_credit.py").read_text().splitlines()) < 10
    output = run_pytest(tmp_path, "test_credit.py", "--shoal-explore", status=1)
    assert report in output and "++F" in output
    output = run_pytest(tmp_path, "test_credit.py", report.split()[-1], status=1)
    assert re.search(r"E .*b'80' == b'90'.*lost reply -+\nDECRBY credit:ada 10", output, re.DOTALL)


def test_the_guide_has_the_real_reports_also_under_xdist(tmp_path: Path) -> None:
    reports = save_examples("docs/guides/failures.md", tmp_path)
    assert "Replies lost: 2. Tests: 1 (safe: 1)." in run_pytest(tmp_path)
    output = run_pytest(
        tmp_path, "-pxdist.plugin", "-n2", "--shoal-explore", "--shoal-check-cluster", status=1
    )
    assert "Tests: 4 (wrong result: " in output
    for report in reports:
        assert re.search(".*".join(map(re.escape, report.split("..."))), output), output


def test_six_failures_are_found_and_none_in_the_safe_versions(tmp_path: Path) -> None:
    output = run_suite(tmp_path, "lost_replies.py", "--shoal-explore -rN", 1)
    found = re.findall(r"^Lost reply: (\w+).*?^Then: +\w+: (.*?)$", output, re.DOTALL | re.MULTILINE)
    assert found == [
        ("DECRBY", "charged twice"),
        ("SET", "locked out by its own lock"),
        ("EVALSHA", "Cannot release a lock that's no longer owned"),
        ("MULTI", "queued twice"),
        ("LPUSH", "queued twice"),
        ("RPOP", "the job is lost"),
    ]
    assert "(wrong result: 4, safe: 5)" in output
    assert re.search(r'Sent by: .*queue.enqueue\("os.getpid"\)\nThrough: +rq/', output)


def test_each_style_of_test_gets_its_verdict(tmp_path: Path) -> None:
    options = (
        "--shoal-explore --shoal-env=REDIS_URL --shoal-as-redis -Werror -p pytest_asyncio.plugin "
        "-p pytest_trio.plugin -o asyncio_default_fixture_loop_scope=function"
    )
    output = run_suite(tmp_path, "explored.py", options, 1)
    names = re.findall(r"def test_(\w+)", (SUITES / "explored.py").read_text())
    for verdict in ("wrong", "raises", "differs"):
        pattern = r"Repeat: .*::test_(wrong\w+)@" if verdict == "wrong" else rf"::test_(\w+): {verdict}"
        assert set(re.findall(pattern, output)) == {name for name in names if name.startswith(verdict)}, (
            output
        )
    for expected in (
        "12 failed, 11 passed",
        "test_not_all: not fully explored",
        "safe: 2, no writes to Shoal: 1",
        r'Sent by: .*return await shoal_redis_async.incr\("task"\)',
        r'Sent by: .*redisdb.incr\("thread"\)',
        "INCRBY trio 1\nThen: +assert 2 == 1",
        "of_a_cluster@2",
        "reads its own change.*\n.*despite_watch@1",
        "Then: +Hang: ",
    ):
        assert re.search(expected, output), output


@pytest.mark.parametrize(
    ("run_id", "status", "message"),
    [
        ("test_credit.py::test_a_charge@3", 1, "No reply was lost"),
        ("test_credit.py::test_other@1", 4, "was not collected"),
        ("test_credit.py::test_a_charge", 4, "takes TEST@NUMBER"),
    ],
)
def test_a_run_that_cannot_be_repeated_fails(tmp_path: Path, run_id: str, status: int, message: str) -> None:
    save_examples("README.md", tmp_path)
    assert message in run_pytest(tmp_path, f"--shoal-repeat={run_id}", status=status)


def test_each_kind_that_a_cluster_refuses_is_listed_once(tmp_path: Path) -> None:
    output = run_suite(tmp_path, "not_for_a_cluster.py", "--shoal-check-cluster", 0)
    assert re.findall(r"test: \S+::(.*)", output) == [f"test_refused[{number}]" for number in range(9)]
    assert re.search(r"Undeclared keys.*\n.*\n +keys: hidden\n", output)
