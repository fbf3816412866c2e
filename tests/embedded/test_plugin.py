"""The pytest plugin, on the small test suites in suites/."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from shoal.cli.pytest_plugin.variables import means_same_server, parse_variable
from tests.embedded.projects import run_pytest, run_python, run_suite
from tests.support.ports import free_port

pytestmark = pytest.mark.processes


def test_tests_do_not_affect_each_other() -> None:
    assert "11 passed" in run_suite("isolation.py", "-Werror", "-o", "shoal_config=maxclients 99")


def test_the_async_client_works_under_every_runner() -> None:
    options = (
        "-Werror -p pytest_asyncio.plugin -p anyio.pytest_plugin -p pytest_trio.plugin "
        "-o asyncio_default_fixture_loop_scope=function"
    )
    assert "6 passed" in run_suite("event_loops.py", *options.split())


def test_the_fixtures_of_other_plugins_use_shoal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FIXED_PORT", port := str(free_port()))
    monkeypatch.setenv("OWN_PORT", str(free_port()))
    options = f"-p pytest_redis --redis-client-decode --shoal-as-redis --shoal-port={port}"
    assert "4 passed" in run_suite("drop_in.py", *options.split())


def test_the_report_of_a_failure_describes_the_nodes() -> None:
    output = run_suite("failures.py", status=1)
    assert output.count(" Shoal cluster ") == 1
    for expected in (
        "cluster_state: ok",
        "myself,master .* 0-16383",
        "slow: .* EVAL for i",
        r": paused\n  log: ",
    ):
        assert re.search(expected, output), output
    assert "works on a function" in output


def test_a_fault_hits_the_applications_server_or_the_plugin_objects() -> None:
    options = "--shoal-env=SHARD=shoal_single_shard", "--shoal-env=CLUSTER=shoal_plain_cluster"
    output = run_suite(
        "applications.py", *options, "--shoal-env=PROXY=shoal_single_shard.stable_url", status=1
    )
    assert "1 failed, 5 passed, 1 warning" in output, output
    assert "FAILED applications.py::test_missed" in output
    assert re.search(r"test_doubtful\n.*acts on shoal_server", output)
    assert "takes one of" in run_suite("applications.py", "--shoal-env=URL=cluster", status=4)


EVERY_WORKER = """
import os, pathlib

def test_it(shoal_server, worker_id):
    assert os.environ["URL"] == shoal_server.url
    pathlib.Path(worker_id).write_text(str(shoal_server.nodes[0].pid))
"""


def test_each_xdist_worker_has_its_own_server(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(EVERY_WORKER)
    run_pytest(tmp_path, "-p", "xdist", "-n2", "--dist=each", "--shoal-env=URL")
    assert (tmp_path / "gw0").read_text() != (tmp_path / "gw1").read_text()
    assert "cannot share" in run_pytest(
        tmp_path, "-p", "xdist", "-n2", f"--shoal-port={free_port()}", status=4
    )


UNRELATED = """
import sys

def test_it():
    loaded = {name for name in sys.modules if name.startswith(("shoal", "redis", "trio"))}
    assert loaded == {"shoal", "shoal.cli", "shoal.cli.pytest_plugin", "shoal.cli.pytest_plugin.plugin"}
"""


def test_a_project_that_does_not_use_the_plugin_imports_nothing_else(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(UNRELATED)
    run_pytest(tmp_path)


OVERRIDING_PLUGIN = """
import os, pytest

@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests():
    os.environ["URL"] = "redis://elsewhere.invalid"
"""


def test_the_variable_wins_over_a_plugin_that_sets_it_later(tmp_path: Path) -> None:
    (tmp_path / "overriding.py").write_text(OVERRIDING_PLUGIN)
    (tmp_path / "conftest.py").write_text("import os\nos.environ['SEEN'] = os.environ['URL']")
    test = "import os\ndef test_it(shoal_server): assert os.environ['SEEN'] == shoal_server.url"
    (tmp_path / "test_it.py").write_text(test)
    run_python(tmp_path, "-m", "pytest", "-p", "overriding", "-p", "shoal", "--shoal-env=URL")


def test_no_test_runs_if_the_variable_names_another_server(tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text("import os\nos.environ['URL'] = 'redis://elsewhere.invalid'")
    (tmp_path / "test_it.py").write_text("def test_it(): open('ran', 'w').close()")
    assert "URL was changed" in run_pytest(tmp_path, "--shoal-env=URL", status=4)
    assert not (tmp_path / "ran").exists()


def test_an_application_gets_the_host_the_port_and_the_ca_of_a_tls_server() -> None:
    options = (
        "-Werror -p pytest_asyncio.plugin -o asyncio_default_fixture_loop_scope=function --shoal-tls "
        "--shoal-env=URL --shoal-env=HOST=host --shoal-env=PORT=shoal_server.port --shoal-env=CACERT=cacert"
    )
    assert "3 passed" in run_suite("encrypted.py", *options.split())


@pytest.mark.parametrize(
    ("option", "source", "field"),
    [
        ("NAME=shoal_single_shard.primary_url", "shoal_single_shard.primary_url", "url"),
        ("NAME=shoal_single_shard.primary_url.port", "shoal_single_shard.primary_url", "port"),
        ("NAME=shoal_single_shard.sentinel", "shoal_single_shard", "sentinel"),
    ],
)
def test_a_variable_names_an_endpoint_and_a_field(option: str, source: str, field: str) -> None:
    assert parse_variable(option, "shoal_server") == ("NAME", source, field)


def test_a_changed_host_or_port_means_another_server() -> None:
    assert means_same_server("127.0.0.1", "localhost")
    assert not means_same_server("127.0.0.1", "redis.invalid")
    assert not means_same_server("40001", "6379")
