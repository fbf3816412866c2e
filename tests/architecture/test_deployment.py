"""Checks the files under deploy/ without starting a container."""

from __future__ import annotations

import os
import re
import runpy
import shlex
import shutil
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import yaml

from shoal.cli.arguments import build_parser
from shoal.node.server.config.command_line import CommandLine, parse_command_line
from tests.architecture.manifests import config_from

ROOT = Path(__file__).resolve().parents[2]
DEPLOY = ROOT / "deploy"
NODES = {f"node-{number}": 7000 + number for number in range(6)}
EXTRA_NODES = {"node-6": 7006, "node-7": 7007}
ADDRESSES = [f"{name}:{port}" for name, port in NODES.items()]


@pytest.fixture(scope="module")
def compose() -> dict[str, Any]:
    found = yaml.safe_load((DEPLOY / "compose.yaml").read_text())
    assert isinstance(found, dict)
    return found


@pytest.fixture(scope="module")
def services(compose: dict[str, Any]) -> dict[str, Any]:
    found = compose["services"]
    assert isinstance(found, dict)
    return found


def command_of(service: dict[str, Any], **environment: str) -> CommandLine:
    """A service's command line, with variables substituted as compose does."""

    def value(match: re.Match[str]) -> str:
        return environment.get(match[1], match[2])

    line = re.sub(r"\$\{(\w+):-([^}]*)\}", value, f"{service['entrypoint']} {service['command']}")
    program, *arguments = shlex.split(line)
    assert program == "shoal-with-config"
    return parse_command_line(arguments)


@pytest.mark.parametrize(("name", "port"), (NODES | EXTRA_NODES).items())
def test_a_node_is_published_and_checked_at_the_port_it_listens_on(
    services: dict[str, Any], name: str, port: int
) -> None:
    service = services[name]
    config = config_from(command_of(service).directives)
    assert (config.port, config.cluster_enabled, config.protected_mode) == (port, True, False)
    published = "${SHOAL_HOST:-127.0.0.1}:${SHOAL_PORT_PREFIX:-700}" + name[-1]
    assert service["ports"] == [f"{published}:{config.cluster_external_port}"]
    assert (config.cluster_announce_hostname, config.cluster_announce_client_port) == (name, port)
    assert service["environment"]["SHOAL_TARGET"] == f"127.0.0.1:{port}"
    assert service["healthcheck"]["test"] == ["CMD", "shoal-health", "--every", "20", f"127.0.0.1:{port}"]
    assert service["volumes"] == [f"data-{port - 7000}:/data"]


def test_clients_are_sent_to_the_address_of_the_published_ports(services: dict[str, Any]) -> None:
    config = config_from(command_of(services["node-0"]).directives)
    assert (config.cluster_announce_client_ipv4, config.cluster_preferred_endpoint_type) == (
        "127.0.0.1",
        "hostname",
    )
    command = command_of(services["node-0"], SHOAL_HOST="192.0.2.7", SHOAL_ENDPOINT="unknown-endpoint")
    config = config_from(command.directives)
    assert config.cluster_announce_client_ipv4 == "192.0.2.7"
    assert config.cluster_preferred_endpoint_type == "unknown-endpoint"


@pytest.mark.parametrize("environment", [{}, {"SHOAL_PASSWORD": 'a "long" secret'}])
def test_the_password_is_optional(services: dict[str, Any], environment: dict[str, str]) -> None:
    config = config_from(command_of(services["node-0"], **environment).directives)
    assert config.requirepass == config.masterauth == environment.get("SHOAL_PASSWORD", "")


@pytest.mark.parametrize("environment", [{}, {"SHOAL_EMULATE": "redis:7.0"}])
def test_emulation_is_optional(services: dict[str, Any], environment: dict[str, str]) -> None:
    config = config_from(command_of(services["node-0"], **environment).directives)
    assert config.emulate == environment.get("SHOAL_EMULATE", "")


@pytest.mark.parametrize("name", ["compose.yaml", "self-managing/compose.yaml"])
def test_no_variable_has_an_empty_default(name: str) -> None:
    """podman-compose 1.0 would not substitute it, and its name would become the password."""
    assert "-}" not in (DEPLOY / name).read_text()


@pytest.mark.parametrize("name", ["compose.yaml", "self-managing/compose.yaml", "single-shard/compose.yaml"])
def test_no_file_needs_a_recent_compose_or_engine(name: str) -> None:
    """Compose before 2.30 refuses a file with hooks, and Docker before 25 refuses `start_interval`."""
    assert re.findall(r"post_start|pre_stop|start_interval", (DEPLOY / name).read_text()) == []


def test_the_cluster_is_made_of_all_nodes_once_they_have_started(services: dict[str, Any]) -> None:
    create = services["create"]
    assert create["entrypoint"][0] == "shoal"
    options = build_parser().parse_args([*create["entrypoint"][1:], *create["command"]])
    assert list(map(str, options.addresses)) == ADDRESSES
    assert (options.yes, options.if_needed, options.replicas) == (True, True, 1)
    assert create["depends_on"] == {name: {"condition": "service_healthy"} for name in NODES}
    assert "restart" not in create


def test_the_last_service_to_start_is_healthy_when_the_cluster_serves(services: dict[str, Any]) -> None:
    last = services["cluster"]
    completed = {"condition": "service_completed_successfully"}
    assert last["depends_on"] == {"backups": completed, "create": completed}
    assert last["healthcheck"]["test"] == ["CMD", "shoal-health", "--every", "10", "--cluster", *ADDRESSES]


def test_one_service_builds_the_image_and_none_pulls_it(services: dict[str, Any]) -> None:
    ours = [service for service in services.values() if service.get("profiles") != ["monitoring"]]
    assert {service["image"] for service in ours} == {"shoal"}
    assert {service["pull_policy"] for service in ours} == {"never"}
    builds = [service["build"] for service in ours if "build" in service]
    assert builds == [{"context": "..", "dockerfile": "deploy/Containerfile"}]


def test_the_monitoring_profile_scrapes_every_node_and_finds_its_files(services: dict[str, Any]) -> None:
    (job,) = yaml.safe_load((DEPLOY / "monitoring" / "prometheus.yaml").read_text())["scrape_configs"]
    targets = [f"{name}:{config_from(command_of(services[name]).directives).metrics_port}" for name in NODES]
    assert job["static_configs"] == [{"targets": targets}]
    for service in (services["prometheus"], services["grafana"]):
        assert all((DEPLOY / volume.partition(":")[0]).exists() for volume in service["volumes"])
        assert all(port.startswith("127.0.0.1:") for port in service["ports"])


def test_every_volume_is_declared(compose: dict[str, Any]) -> None:
    assert set(compose["volumes"]) == {"tool", *(f"data-{number}" for number in range(8))}


@pytest.mark.parametrize("name", ["compose.yaml", "self-managing/compose.yaml", "single-shard/compose.yaml"])
def test_journals_are_kept_in_a_named_volume(name: str) -> None:
    """A tmpfs is too small for an import's journal, and does not outlast its container."""
    compose = yaml.safe_load((DEPLOY / name).read_text())
    with_journals = [each for each in compose["services"].values() if "XDG_STATE_HOME" in str(each)]
    assert with_journals
    for service in with_journals:
        volume, folder, *_ = service["volumes"][0].split(":")
        assert volume in compose["volumes"]
        assert service["environment"]["XDG_STATE_HOME"].startswith(f"{folder}/")


@pytest.mark.parametrize(
    ("name", "service"),
    [
        ("compose.yaml", "cluster"),
        ("self-managing/compose.yaml", "node"),
        ("single-shard/compose.yaml", "shard"),
    ],
)
def test_backups_have_a_folder_that_is_no_volume(name: str, service: str) -> None:
    services = yaml.safe_load((DEPLOY / name).read_text())["services"]
    assert "backups" in services[service]["depends_on"]
    for each in (service, "backups"):
        assert services[each]["volumes"][-1].startswith("./shoal-backups:")


def test_the_dashboard_is_published_only_on_loopback(services: dict[str, Any]) -> None:
    options = build_parser().parse_args(services["dashboard"]["entrypoint"][1:])
    assert services["dashboard"]["ports"] == [f"127.0.0.1:{options.port}:{options.port}"]


def test_the_image_runs_the_server_itself_and_not_as_root() -> None:
    stage = (DEPLOY / "Containerfile").read_text().split("FROM ${BASE}")[-1]
    assert 'ENTRYPOINT ["shoal-entrypoint"]' in stage
    assert "STOPSIGNAL SIGTERM" in stage
    assert re.search(r"^USER [1-9]\d*:[1-9]\d*$", stage.split("FROM ")[-1], re.MULTILINE)
    assert re.search(r"^HEALTHCHECK .* CMD \[\"shoal-health\"\]$", stage, re.MULTILINE)
    assert 'CMD ["redis-server"]' in stage


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_a_checkout_on_windows_changes_no_line_endings(tmp_path: Path) -> None:
    files = {
        ".gitattributes": (ROOT / ".gitattributes").read_bytes(),
        "shoal-entrypoint": (DEPLOY / "image" / "shoal-entrypoint").read_bytes(),
        "recorded.aof": b"*1\r\n$4\r\nPING\r\n",
    }
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)
    for command in ("init --quiet", "add --force .", "checkout-index --all --prefix=copy/"):
        git = ["git", "-c", "core.autocrlf=true", *command.split()]
        # In a Git hook, inherited variables would name the project's own repository.
        subprocess.run(git, cwd=tmp_path, env={"PATH": os.environ["PATH"]}, check=True)
    assert {name: (tmp_path / "copy" / name).read_bytes() for name in files} == files


def test_dockerignore_allows_every_copied_source() -> None:
    patterns = (ROOT / ".dockerignore").read_text().split()
    copied = re.findall(r"^COPY (?!--from)(.+) \S+$", (DEPLOY / "Containerfile").read_text(), re.MULTILINE)
    sources = [source for line in copied for source in line.split()]
    assert "node" in sources
    assert all(f"!{source}" in patterns and (ROOT / source).exists() for source in sources)


@pytest.mark.parametrize("name", ["Containerfile", "compose.yaml", "shoal.service", "shoal.conf"])
def test_no_file_names_a_registry_or_a_package_index(name: str) -> None:
    text = (DEPLOY / name).read_text()
    assert re.findall(r"https?://\S+|index-url|\b[\w-]+(?:\.[\w-]+)+(?::\d+)?/[\w-]+[:@]", text) == []


def test_the_default_configuration_is_valid() -> None:
    config = config_from((DEPLOY / "shoal.conf").read_text())
    assert (config.protected_mode, config.dir, config.bind) == (True, "/var/lib/shoal", ("127.0.0.1", "-::1"))


def test_every_directive_offered_in_a_comment_is_valid() -> None:
    text = (DEPLOY / "shoal.conf").read_text()
    offered = re.findall(r"^# ([a-z]+(?:-[a-z]+)+ \S+|requirepass \S+|replicaof .+)$", text, re.MULTILINE)
    assert len(offered) >= 3
    for line in offered:
        config_from(line)


HealthCheck = Callable[[list[str]], int]


@pytest.fixture
def health_check() -> HealthCheck:
    main = runpy.run_path(str(DEPLOY / "healthcheck.py"))["main"]
    assert callable(main)
    return main  # type: ignore[no-any-return]


@pytest.fixture
def mock_server() -> Iterator[Callable[[bytes], str]]:
    """A function that starts a server with one fixed reply and returns its address."""
    listeners: list[socket.socket] = []

    def serve(listener: socket.socket, answer: bytes) -> None:
        connection, _ = listener.accept()
        with connection:
            connection.recv(1000)
            connection.sendall(answer)

    def listen(answer: bytes) -> str:
        listener = socket.create_server(("127.0.0.1", 0))
        listeners.append(listener)
        threading.Thread(target=serve, args=(listener, answer), daemon=True).start()
        return f"127.0.0.1:{listener.getsockname()[1]}"

    yield listen
    for listener in listeners:
        listener.close()


@pytest.mark.parametrize(
    ("answer", "status"),
    [
        (b"+PONG\r\n+OK\r\n", 0),
        (b"-NOAUTH Authentication required.\r\n+OK\r\n", 0),
        (b"-LOADING Redis is loading the dataset in memory\r\n+OK\r\n", 1),
        (b"", 1),
    ],
)
def test_a_node_is_healthy_when_it_takes_commands(
    health_check: HealthCheck, mock_server: Callable[[bytes], str], answer: bytes, status: int
) -> None:
    assert health_check([mock_server(answer)]) == status


def test_a_cluster_is_healthy_when_one_of_its_nodes_says_so(
    health_check: HealthCheck, mock_server: Callable[[bytes], str]
) -> None:
    broken, healthy = (b"$18\r\ncluster_state:%b\r\n\r\n+OK\r\n" % state for state in (b"fail", b"ok"))
    assert health_check(["--cluster", mock_server(broken)]) == 1
    assert health_check(["--cluster", mock_server(broken), mock_server(healthy)]) == 0


@pytest.mark.parametrize(("line", "status"), [(b"200 OK", 0), (b"503 Service Unavailable", 1), (b"", 1)])
def test_a_node_is_ready_when_its_probe_succeeds(
    health_check: HealthCheck, mock_server: Callable[[bytes], str], line: bytes, status: int
) -> None:
    assert health_check(["--ready", mock_server(b"HTTP/1.1 %b\r\n\r\n" % line)]) == status


@pytest.mark.parametrize(
    ("titles", "ports"),
    [
        (["shoal-server *:6380", "shoal-server *:41000"], [6380]),
        (["python\0shoal\0up", "shoal-server *:7000 [cluster]", "shoal-server *:7001"], [7000, 7001]),
        (["init", "shoal-server *:6379", "shoal-server *:41000"], [6379]),
        (["init"], [6379]),
    ],
)
def test_the_health_check_finds_the_nodes_of_its_container(
    tmp_path: Path, titles: list[str], ports: list[int]
) -> None:
    for pid, title in enumerate(titles, 1):
        (tmp_path / str(pid)).mkdir()
        (tmp_path / str(pid) / "cmdline").write_text(title)
    own_addresses = runpy.run_path(str(DEPLOY / "healthcheck.py"))["own_addresses"]
    assert own_addresses(str(tmp_path)) == [f"127.0.0.1:{port}" for port in ports]


def test_a_paced_check_sleeps_only_after_a_success_and_retries_a_failure(
    health_check: HealthCheck, tmp_path: Path
) -> None:
    sleeps: list[float] = []
    statuses = [1, 0, 0]
    health_check.__globals__.update(
        PASSED_MARKER=tmp_path / "passed",
        time=SimpleNamespace(sleep=sleeps.append, monotonic=lambda: sum(sleeps)),
        check=lambda _: statuses.pop(0) if statuses else 1,
    )

    def run() -> tuple[int, float]:
        sleeps.clear()
        return health_check(["--every", "20"]), sum(sleeps)

    assert [run() for _ in range(4)] == [(0, 0.25), (0, 20), (1, 25), (1, 5)]


def test_an_unreachable_node_is_not_healthy(health_check: HealthCheck) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
    assert health_check([address]) == 1
