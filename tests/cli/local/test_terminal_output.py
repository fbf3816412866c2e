"""What `shoal up` and `shoal status` show on a terminal: few rows, and lines that work."""

from __future__ import annotations

import os
import shlex

import pytest
import redis

from tests.cli.conftest import HOST, ask, eventually, shoal, shoal_command
from tests.cli.terminals import COLUMNS, on_terminal
from tests.support.ports import free_ports

pytestmark = pytest.mark.processes

MOST_ROWS = 20
LABEL_WIDTH = 17


@pytest.fixture
def port(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    first = free_ports(9)[0]
    yield first
    shoal("down", "--delete", first)


def show(*arguments, status=0, **variables):
    """Return the lines that a command shows. None may wrap, unless it names the test's long folder."""
    screen = on_terminal(shoal_command(*arguments), environment=os.environ | variables)
    assert screen.status == status, screen.lines
    folder = os.environ["XDG_STATE_HOME"]
    assert [line for line in screen.lines if len(line) > COLUMNS and folder not in line] == []
    return screen.lines


def up(port, *options, **variables):
    if "--plain" in options:
        options = (*options, "--plain-port", free_ports(9)[0])
    lines = show("up", "--ensure", "--port", port, *options, **variables)
    assert len(lines) <= MOST_ROWS
    return lines


def labeled(lines):
    below_table = lines[lines.index("") + 1 :]
    return {line[:LABEL_WIDTH].strip(): line[LABEL_WIDTH:] for line in below_table}


def client_of(lines, label):
    return eval(labeled(lines)[label], {"redis": redis})


def test_a_cluster_shows_a_line_for_each_client_and_says_when_it_resumes(port):
    lines = up(port, "--plain")
    assert lines[0].startswith("[OK] A cluster of 6 nodes is ready")
    with client_of(lines, "Cluster client") as cluster, client_of(lines, "Other clients") as plain:
        assert cluster.set("greeting", "hello") and plain.msetnx({"a": 1, "b": 2})
    url = shoal("status", "--json").document["url"]
    assert url.endswith("/1") and f'"{url}"' in labeled(lines)["Other clients"]
    assert all(url in output for output in (shoal("ls").out, shoal("up", "--ensure", "--port", port).out))
    assert "broker_url" in shoal(*shlex.split(labeled(lines)["Celery, Django"])[1:]).out
    assert up(port)[0].endswith(" s. It has 3 keys.")
    assert shoal("down").status == 0
    assert show("status", status=1)[-2] == "The cluster is stopped. Start it with:"
    assert up(port)[0].endswith(" s. Resumed with 3 keys.")

    assert shoal("reshard", "--ranges", 12714, "--to", port + 1, "--yes").status == 0
    assert shoal("kill", port + 1).status == 0
    eventually(lambda: ask(f"{HOST}:{port + 4}", "INFO")["role"] == "master", "the replica takes over")
    shown = show("status", status=1)
    assert "5460 in 2 ranges" in shown[3]
    assert shown[7] == f"URL: {url}"
    assert f"{HOST}:{port + 1} is not running; start it with shoal restart {port + 1}" in shown
    piped = shoal("status").lines
    assert "[10923-12713],[12715-16383]" in piped[3] and piped[7] == shown[7]


@pytest.mark.parametrize(
    ("options", "label"),
    [("--standalone", "Any client"), ("--single-shard --plain", "Sentinel client")],
)
def test_other_servers_show_a_line_that_connects(port, options, label):
    with client_of(up(port, *options.split()), label) as client:
        assert client.set("greeting", "hello")


@pytest.mark.slow
def test_the_largest_default_cluster_fits_too(port):
    assert "Certificates" in labeled(up(port, "--durable", "--tls"))


def test_pure_python_on_request_is_not_mentioned(port):
    assert "Python" not in "".join(up(port, "--standalone", SHOAL_PURE="1"))
