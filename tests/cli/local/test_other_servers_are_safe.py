"""No command that deletes, moves or overwrites touches a server that the user did not mean.

The machine has a stopped cluster in the folder of port 7000, and a running one on port 7100. One Redis has
port 6379, and another has taken port 7000. All run in a network namespace, so they meet no real server.
"""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
import redis

from shoal.cli.arguments import build_parser
from tests.cli.conftest import Outcome, ask, client, eventually, shoal, shoal_process
from tests.cli.local.local_clusters import files_in
from tests.cli.runs import OF_RUNS
from tests.processes.namespaces import ISOLATED, ip, require_namespaces
from tests.support.peers import REDIS7_SERVER, needs
from tests.support.ports import HOST

SOURCE = 6400
ON_THE_RUNNING_ONE = (
    "cli FLUSHALL",
    "call FLUSHALL",
    f"import --from {SOURCE} --replace",
    "backup saved --replace",
    "restore saved --replace --yes",
    "set-timeout 60000",
    "add-node 7102 --start",
    "reshard --ranges 0-9 --to 7102 --yes",
    "del-node 7102 --yes",
    "rebalance",
    "moves --cancel",
    "fix --yes",
    "scale --primaries 1 --yes",
    "pause 7100",
    "resume 7100",
    "stop 7100",
    "restart 7100",
)
"""In this order, each succeeds. When both clusters are stopped, each but the last two fails."""
REFUSED = (
    "down --delete",
    "up --detach",
    "up --detach --standalone",
    *(
        f"{action} {port}"
        for action in ("stop", "kill", "pause", "resume", "restart")
        for port in (6379, 7000)
    ),
    "down 6379",
    "down 6379 --delete",
    "scale 7000 --primaries 2",
)
NEEDS_ITS_TARGET = ("create", "check-aof", "failover")
CHANGES_NO_SERVER = (
    "compare",
    *("ls", "status", "logs", "check", "info", "why", "dashboard", "top", "events", "check-rdb"),
    *("completion", "help", "version"),
    "torture",  # it starts its own nodes
)


def test_every_command_is_covered() -> None:
    """Add a new command to the lists above. If it can change anything, it needs a line that runs."""
    covered = {line.split()[0] for line in (*ON_THE_RUNNING_ONE, *REFUSED, *NEEDS_ITS_TARGET)}
    assert sorted([*covered, *CHANGES_NO_SERVER, *OF_RUNS]) == sorted(build_parser()._known)


@pytest.mark.parametrize("command", NEEDS_ITS_TARGET)
def test_a_command_without_a_default_target_is_a_usage_error(command: str) -> None:
    with pytest.raises(SystemExit, match="2"):
        build_parser().parse([command, "--yes"])


@pytest.mark.processes
@needs(REDIS7_SERVER)
def test_commands_touch_neither_a_stopped_cluster_nor_a_foreign_server(tmp_path: Path) -> None:
    require_namespaces()
    command = [*ISOLATED, sys.executable, "-m", __name__, str(tmp_path)]
    done = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def run(line: str) -> Outcome:
    words = line.split()
    return (shoal_process if words[0] == "cli" else shoal)(*words)


def expect(status: int, line: str) -> Outcome:
    done = run(line)
    assert done.status == status, (line, done)
    return done


def start_redis(port: int) -> redis.Redis:
    """It ends with the namespace."""
    subprocess.Popen(
        [REDIS7_SERVER, "--port", str(port), "--bind", HOST, "--save", "", "--loglevel", "warning"]
    )
    connection = client(f"{HOST}:{port}")

    def has_its_key() -> bool:
        with suppress(redis.ConnectionError):
            return bool(connection.mset({"a": "foreign", "b": "foreign"}))
        return False

    eventually(has_its_key, f"Redis answers on port {port}")
    return connection


class Bystanders:
    """The stopped cluster and the foreign servers."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._servers = folder, [start_redis(6379), start_redis(7000)]
        self._before = self._observe()

    def _observe(self) -> object:
        visits = [server.info("stats")["total_connections_received"] for server in self._servers]
        return files_in(self._folder), visits, [server.get("a") for server in self._servers]

    def survive(self, status: int, line: str) -> Outcome:
        done = expect(status, line)
        assert self._observe() == self._before, line
        return done


def go_through_the_commands(home: Path) -> None:
    ip("link set lo up")
    os.environ["XDG_STATE_HOME"] = str(home)
    os.chdir(home)
    expect(0, "up --detach --primaries 1 --replicas 0")
    ask(f"{HOST}:7000", "SET", "order", "paid")
    expect(0, "down")
    expect(0, "up --detach --primaries 2 --replicas 0 --port 7100 --node-timeout 60000")
    bystanders = Bystanders(home / "shoal" / "7000")
    start_redis(SOURCE)

    for line in REFUSED:
        bystanders.survive(1, line)
    for line in ON_THE_RUNNING_ONE:
        bystanders.survive(0, line)
    assert ask(f"{HOST}:7100", "DBSIZE") == 2
    assert "shoal ls" in bystanders.survive(1, "up --detach --port 7100 --dir other").err

    bystanders.survive(0, "down")
    for line in (*ON_THE_RUNNING_ONE[:-2], "down --delete"):
        bystanders.survive(1, line)
    bystanders.survive(0, "down 7000")
    bystanders.survive(0, "down 7100 --delete")
    assert "is stopped" in bystanders.survive(1, "cli FLUSHALL").err
    expect(0, "down --delete")
    assert expect(0, "cli GET a").lines == ["foreign"], "without a local server, it is redis-cli"
    redirect_to_a_taken_port()


def redirect_to_a_taken_port() -> None:
    """The running node still sends clients to the dead one."""
    expect(0, "up --detach --primaries 2 --replicas 0 --port 7200 --node-timeout 600000")
    expect(0, "kill 7201")
    foreign = start_redis(7201)
    for line in ("cli DEL a", "cli FLUSHALL", "call FLUSHALL"):
        expect(1, line)
    expect(0, "down 7200 --delete")
    assert foreign.dbsize() == 2


if __name__ == "__main__":
    go_through_the_commands(Path(sys.argv[1]))
