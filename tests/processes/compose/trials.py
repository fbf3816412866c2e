"""What users of the Compose files and of the image rely on."""

from __future__ import annotations

import json
import os
import re
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest
import redis

from tests.cli.slots.slot_keys import keys_in_slots
from tests.cli.transcripts import GUIDES
from tests.processes.compose.engine import HOST_GATEWAY, run
from tests.processes.compose.image import DEPLOY, build_release
from tests.processes.compose.terminal import Terminal
from tests.processes.compose.workload import start_python_in_container
from tests.processes.compose.writers import CLIENTS, Writer, is_timeout
from tests.processes.nodes import HOST, ask, wait_until
from tests.support.patience import DEADLINE_SECONDS
from tests.support.peers import REDIS7_CLI

RELEASES = {"0.4.0": "81a858dc", "0.5.0": "048b64a0", "0.6.0": "4bc8a32d"}
IDLE_SECONDS = 110
MAX_IDLE_SHARE = 0.1
LAN_ADDRESS = "192.0.2.7"
IMPORT = "import shoal.node.runtime.cluster_node"
UP = "docker compose up --detach --wait"
THROUGH_THE_HOST = """
import redis, sys
client = redis.RedisCluster("host.docker.internal", 7100, password=sys.argv[1], socket_timeout=60)
assert all(client.set(key, key) for key in "abc")
print(*{node.host for node in client.get_nodes()})
"""


def connect(host: str = HOST, port: int = 7000, password: str | None = None) -> redis.RedisCluster:
    return redis.RedisCluster(
        host, port, password=password, decode_responses=True, socket_timeout=DEADLINE_SECONDS
    )


def read_roles() -> dict[str, str]:
    """Map the ID of each node to that of its primary."""
    return {fields[0]: fields[3] for fields in map(str.split, ask(7000, "CLUSTER", "NODES").splitlines())}


class GuideTrial:
    """Follows docs/guides/compose.md while clients write, and checks the cluster between its sections."""

    def __init__(self, terminal: Terminal) -> None:
        self._terminal = terminal
        self._writers = [Writer(name) for name in CLIENTS]
        self._acknowledged: list[str] = []
        self._roles: dict[str, str] = {}

    def run(self) -> None:
        self._terminal.use_compose_file(DEPLOY / "compose.yaml")
        checks = {
            "Start it": self._check_containers,
            "Connect from your machine": self._check_dashboard,
            "Connect from a container": self._check_application,
            "Add a shard": self._start_writers,
            "Move slots under load": self._check_reshard,
            "Kill a primary": self._check_failover,
            "Bring it back": self._check_return,
            "Restart all nodes": self._check_rolling_restart,
            "Restart with other settings": self._check_restart,
            "Connect through the host": self._check_all_addresses,
            "Remove the shard": self._check_shrinking,
            "Remove it": self._check_removal,
        }
        self._terminal.follow(GUIDES / "compose.md", checks)

    def _check_containers(self) -> None:
        ip, port = re.search(r" (\S+):(\d+)@", ask(7000, "CLUSTER", "PEERS")).groups()
        with pytest.raises(TimeoutError):
            socket.create_connection((ip, int(port)), timeout=1)
        self._terminal.type("docker compose exec node-1 id -u", "10001")
        self._terminal.type("docker compose exec node-1 shoal why")
        _, _, imports = self._terminal.call("docker", "exec", "shoal-node-1-1", "python", "-v", "-c", IMPORT)
        assert "cluster_node" in imports
        assert "could not create" not in imports, "the image lacks valid bytecode"

    def _check_dashboard(self) -> None:
        """The URL in its log works on the host."""
        read_log = partial(run, "docker", "logs", "shoal-dashboard-1")
        wait_until(lambda: "http://" in read_log(), "the dashboard has started")
        (url,) = re.findall(r"http://127\.0\.0\.1:8379/\S+", read_log())

        def read_state() -> str:
            with build_opener(ProxyHandler({})).open(f"{url}state", timeout=DEADLINE_SECONDS) as response:
                return str(json.load(response))

        wait_until(lambda: ":7005" in read_state(), "the dashboard shows the nodes")

    def _check_application(self) -> None:
        with connect() as client:
            visits = client.get("visits")
            wait_until(lambda: client.get("visits") != visits, "the application in the container writes")

    def _start_writers(self) -> None:
        for writer in self._writers:
            writer.start()
        self._collect_writes()

    def _collect_writes(self) -> list[str]:
        """Wait until each client writes to all shards. Note the acknowledged keys, and return the errors."""
        errors = []
        for writer in self._writers:
            results = writer.take_results()
            keys = [key for key, outcome in results.items() if outcome == "OK"]
            print(f"{writer.name}: {len(keys)} of {len(results)} writes succeeded")
            self._acknowledged += keys
            errors += [f"{writer.name}: {outcome}" for outcome in results.values() if outcome != "OK"]
        return errors

    def _check_keys(self, client: redis.RedisCluster) -> None:
        with client:
            assert client.mget_nonatomic(self._acknowledged) == self._acknowledged

    def _check_reshard(self) -> None:
        """No write may fail, except that a busy machine can exceed a client's default timeout."""
        self._check_reshard_with_redis_cli()
        errors = self._collect_writes()
        assert all(map(is_timeout, errors)), errors
        self._check_keys(connect())
        self._check_application()
        self._terminal.type("shoal check --strict")

    def _check_reshard_with_redis_cli(self) -> None:
        """redis-cli moves the source's first slot, and gives MIGRATE the target's published address."""
        first = min(start for start, _, owner, *_ in ask(7006, "CLUSTER", "SLOTS") if owner[1] == 7006)
        (key,) = keys_in_slots(range(first, first + 1), 1)
        assert ask(7006, "SET", key, key) == "OK"
        source, target = (ask(port, "CLUSTER", "MYID") for port in (7006, 7000))
        self._terminal.type("shoal check --strict")
        self._terminal.type(
            f"'{REDIS7_CLI}' --cluster reshard localhost:7000 --cluster-from {source} --cluster-to {target}"
            " --cluster-slots 1 --cluster-yes"
        )
        assert ask(7000, "GET", key) == key

    def _check_failover(self) -> None:
        """Every client recovers. Writes at the time of the crash may fail or be lost, but no earlier one."""
        for writer in self._writers:
            writer.take_results()
        self._check_keys(connect())

    def _check_return(self) -> None:
        self._collect_writes()
        self._roles = read_roles()

    def _check_rolling_restart(self) -> None:
        """No write is lost in the planned failover, in the rolling restart, or in a second `up`."""
        print("errors:", self._collect_writes())
        assert read_roles() == self._roles
        for writer in self._writers:
            writer.stop()
        self._terminal.type(f"{UP} --no-recreate")
        self._check_keys(connect(port=7002))

    def _check_restart(self) -> None:
        self._check_keys(connect(port=7107, password=self._terminal.environment["REDISCLI_AUTH"]))
        self._terminal.type("shoal check --strict")
        self._terminal.type("REDISCLI_AUTH= shoal cli -p 7100 PING", "(error) NOAUTH ...")
        self._terminal.type("docker compose exec node-6 shoal check")
        self._terminal.type("shoal cli -p 7106 CONFIG GET cluster-secret | grep -E '[0-9a-f]{64}'")

    def _check_all_addresses(self) -> None:
        """redis-py works from a container in another network, and from the host."""
        password = self._terminal.environment["REDISCLI_AUTH"]
        options = ("--name=outside", f"--add-host=host.docker.internal:{HOST_GATEWAY}")
        start_python_in_container(options, "-c", THROUGH_THE_HOST, password)
        self._terminal.type("docker wait outside")
        self._terminal.type("docker logs outside 2>&1", "host.docker.internal")
        self._terminal.type("! docker compose logs create | grep wildcard")
        self._terminal.type("docker rm outside")
        self._check_keys(connect(port=7100, password=password))

    def _check_shrinking(self) -> None:
        self._check_keys(connect(port=7100, password=self._terminal.environment["REDISCLI_AUTH"]))
        self._terminal.type("docker compose stop node-0")
        self._terminal.type("docker wait shoal-node-0-1", "0")
        self._terminal.type("docker compose logs --tail 20 node-0", "... DB saved on disk ...")
        self._terminal.type("shoal info || true", "... did not answer: ... keys in ...")
        self._terminal.type(f"{UP} --no-recreate")

    def _check_removal(self) -> None:
        for backup in ("monday", "shoal-backups/monday"):
            assert len(list((self._terminal.folder / backup).glob("*.rdb"))) == 3
        assert run("docker", "ps", "--all", "--quiet") == ""
        assert "shoal_" not in run("docker", "volume", "ls", "--quiet")


def one_container(terminal: Terminal) -> None:
    """The image's health check finds the nodes of `shoal up`, and a client on the host reaches them."""
    (command,) = re.findall(r"^docker run .* shoal up .*", (DEPLOY / "README.md").read_text(), re.MULTILINE)
    terminal.type(command.replace("docker run", "docker run --name cluster"))
    wait_until(lambda: _health_of("cluster") == "healthy", "the container is healthy")
    with connect(password="SECRET") as client:
        assert all(client.set(key, key) for key in "abc")
    terminal.type("docker exec cluster shoal status")


def self_managing(terminal: Terminal) -> None:
    """The variant's guide works, with a password that needs quoting."""
    password = terminal.environment["SHOAL_PASSWORD"] = 'a "long" $ecret #1'

    def read_from_host() -> None:
        with redis.Redis(HOST, db=1, password=password) as client:
            assert client.get("greeting") == b"hello"

    terminal.use_compose_file(DEPLOY / "self-managing/compose.yaml")
    terminal.follow(DEPLOY / "self-managing/README.md", {"Connect": read_from_host})
    assert list(terminal.folder.glob("shoal-backups/monday/*.rdb"))


def single_shard(terminal: Terminal) -> None:
    """The tool needs no address, and keys and saved users survive a kill of all containers."""
    tool = "docker compose exec shard shoal"
    terminal.use_compose_file(DEPLOY / "single-shard/compose.yaml")
    terminal.type(UP)
    terminal.type(f"{tool} cli SET greeting hello", "OK")
    terminal.type(f"{tool} call ACL SETUSER app on '>secret' '~*' +@all")
    terminal.type(f"{tool} call CONFIG REWRITE")
    terminal.type("docker compose kill")
    terminal.type(UP)
    terminal.type(f"{tool} info")
    terminal.type(f"{tool} backup monday")
    terminal.type(f"{tool} cli --user app --pass secret GET greeting", '"hello"')
    _import_with_journal(terminal, tool)


def _import_with_journal(terminal: Terminal, tool: str) -> None:
    """The tool's volume takes the journal of an import."""
    source = "docker exec source shoal cli -p 6379"
    options = "--detach --name source --network shoal-single-shard_default --no-healthcheck"
    terminal.type(f"docker run {options} shoal shoal-server --bind '*' --protected-mode no")
    wait_until(lambda: "Ready to accept" in run("docker", "logs", "source"), "the source serves")
    terminal.type(f"{source} SET imported yes", "OK")
    terminal.type(f"{tool} import --from source:6379 --copy")
    terminal.type(f"{tool} cli GET imported", '"yes"')
    terminal.type("docker compose exec shard find /tool/.state/shoal-imports -type f | grep .")


def failed_start(terminal: Terminal) -> None:
    """`up --wait` ends and names the service whose log says why.

    Once the cause is gone, it succeeds, also without a removed node, and right after an outage.
    """
    terminal.use_compose_file(DEPLOY / "compose.yaml")
    run("ip", "address", "replace", LAN_ADDRESS, "dev", "lo")
    terminal.type(f"! SHOAL_HOST={LAN_ADDRESS} docker compose up --detach --wait node-3")
    terminal.type("docker compose logs node-3", "... without a password. Set SHOAL_PASSWORD ...")
    terminal.type("docker compose up --detach node-3")
    wait_until(lambda: ask(7003, "CONFIG", "SET", "requirepass", "other"), "node-3 has a password")
    terminal.type(f"! {UP} --no-recreate 2>&1", """... service "create" didn't complete successfully ...""")
    terminal.type("docker compose logs create", "... node-3:7003 wants a password ...")
    terminal.type("docker compose restart node-3")
    terminal.type(UP)
    terminal.type(f"shoal del-node {HOST}:7000 node-5 --yes")
    terminal.type("docker compose down")
    terminal.type(UP)
    if terminal.has_shipped_timeouts:
        terminal.type("docker compose stop node-0 node-1 node-2")
        wait_until(lambda: _health_of("shoal-cluster-1") == "unhealthy", "the outage shows")
        terminal.type(UP)


def _health_of(container: str) -> str:
    return run("docker", "inspect", "--format={{.State.Health.Status}}", container).strip()


def idle(terminal: Terminal) -> str:
    """The engine and the health checks use little CPU time."""
    terminal.use_compose_file(DEPLOY / "compose.yaml")
    shares = []
    for profile in ("", "extra"):
        terminal.type(f"COMPOSE_PROFILES={profile} {UP}")
        before = _cpu_seconds_without_nodes()
        time.sleep(IDLE_SECONDS)
        shares.append((_cpu_seconds_without_nodes() - before) / IDLE_SECONDS)
    assert max(shares) <= MAX_IDLE_SHARE, shares
    return f"{shares[0]:.1%} of a core with six nodes, {shares[1]:.1%} with eight"


def _cpu_seconds_without_nodes() -> float:
    """Add up all other processes of this namespace, with their children that have ended."""
    ticks = 0
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if b"shoal-server" not in (process / "cmdline").read_bytes():
                fields = (process / "stat").read_text().rpartition(")")[2].split()
                ticks += sum(map(int, fields[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def upgrade(terminal: Terminal) -> None:
    """The volumes and the .env files of earlier releases' Compose clusters come up whole."""
    for commit in RELEASES.values():
        build_release(commit, terminal.folder / commit)
    run("ip", "address", "replace", LAN_ADDRESS, "dev", "lo")
    _upgrade_cluster(terminal, "0.6.0", "SHOAL_HOST=0.0.0.0 SHOAL_PASSWORD=secret", password="secret")
    _upgrade_cluster(
        terminal, "0.5.0", "SHOAL_PASSWORD=secret SHOAL_PORT_PREFIX=710", port=7100, password="secret"
    )
    _upgrade_cluster(terminal, "0.4.0", "SHOAL_ENDPOINT=unknown-endpoint")
    _upgrade_cluster(
        terminal,
        "0.4.0",
        f"SHOAL_HOST={LAN_ADDRESS} SHOAL_PASSWORD=secret",
        host=LAN_ADDRESS,
        password="secret",
    )


def _start_release(terminal: Terminal, version: str, file: str, settings: str) -> None:
    commit = RELEASES[version]
    terminal.use_compose_file(terminal.folder / commit / "deploy" / file, f"shoal:{commit}")
    terminal.type(f"printf '%s\\n' {settings} > .env")
    terminal.type(UP)


def _restart_upgraded(terminal: Terminal, file: str) -> None:
    terminal.use_compose_file(DEPLOY / file)
    terminal.type("docker compose down")
    terminal.type(UP)


def _upgrade_cluster(
    terminal: Terminal, version: str, settings: str, *, host: str = HOST, port: int = 7000, password: str = ""
) -> None:
    keys = [f"key:{number}" for number in range(300)]
    _start_release(terminal, version, "compose.yaml", settings)
    with connect(host, port, "" if version == "0.4.0" else password) as client:  # its file has no password
        assert client.info("server")["shoal_version"] == version
        client.mset_nonatomic({key: key for key in keys})
    _restart_upgraded(terminal, "compose.yaml")
    terminal.type(f"export REDISCLI_AUTH={password}")
    terminal.type(f"shoal check {host}:{port} --strict")
    with connect(host, port, password) as client:
        assert client.mget_nonatomic(keys) == keys
    if version != "0.4.0":  # the way back may leave an outdated AOF behind
        terminal.type("docker compose down")
        _start_release(terminal, version, "compose.yaml", settings)
        with connect(host, port, password) as client:
            assert client.set(keys[0], "changed", get=True) == keys[0]
        _restart_upgraded(terminal, "compose.yaml")
        with connect(host, port, password) as client:
            assert client.mget_nonatomic(keys) == ["changed", *keys[1:]]
    terminal.type("docker compose down --volumes")


def upgrade_self_managing(terminal: Terminal) -> None:
    """An unset SHOAL_PASSWORD must not count as an edit, which would reset the shared default user."""
    cli = "docker compose exec node shoal cli -p 6380 -n 1"
    build_release(RELEASES["0.4.0"], terminal.folder / RELEASES["0.4.0"])
    _start_release(terminal, "0.4.0", "self-managing/compose.yaml", "SHOAL_SECRET=sixteen-or-more-characters")
    terminal.type(f"{cli} SET greeting hello", "OK")
    terminal.type(f"{cli} ACL SETUSER default '(+get ~marker)'", "OK")
    _restart_upgraded(terminal, "self-managing/compose.yaml")
    terminal.type(f"{cli} GET greeting", '"hello"')
    terminal.type(f"{cli} ACL LIST", "... ~marker ...")


TRIALS: dict[str, Callable[[Terminal], str | None]] = {
    "guide": lambda terminal: GuideTrial(terminal).run(),
    "one-container": one_container,
    "self-managing": self_managing,
    "single-shard": single_shard,
    "failed-start": failed_start,
    "idle": idle,
    "upgrade": upgrade,
    "upgrade-self-managing": upgrade_self_managing,
}
"""A trial may return figures for the report."""
