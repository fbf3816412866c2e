"""A password of `shoal up` also closes the cluster bus, and other users cannot read the nodes' files."""

from __future__ import annotations

import pytest

from shoal import Cluster, Server
from shoal.cli.local.directives import effective_values
from shoal.cli.local.settings import change_settings, remove_setting
from tests.cli.conftest import client, shoal, shoal_process
from tests.cli.local.local_clusters import ALONE, Local
from tests.cli.local.local_clusters import local as local

pytestmark = pytest.mark.processes

SECRET = "cluster-secret"
LOGIN = ("-a", "hush")
PAIR = ("--detach", "--primaries", 2, "--replicas", 0, *LOGIN)


def secrets_of(local: Local, count: int = 2, password: str | None = "hush") -> set[str]:
    found = set()
    for index in range(count):
        with client(local.address(index), password=password) as connection:
            found.add(connection.config_get(SECRET)[SECRET])
    return found


def settings_file(local: Local, index: int):
    return local.directory / str(local.port + index) / "server.conf"


def test_one_secret_lasts_through_new_nodes_restarts_and_another_password(local):
    printed = local.succeeds("up", *PAIR)
    (secret,) = secrets_of(local)
    assert len(secret) > 32 and secret not in printed
    local.succeeds("scale", "--primaries", 3, "--yes", *LOGIN)
    assert local.on_node("restart", 2).status == 0
    assert secrets_of(local, 3) == {secret}
    local.succeeds("down")
    remove_setting(settings_file(local, 0), SECRET)  # as after an interrupted start
    local.succeeds("up", "--detach", "-a", "new", "--", "--requirepass", "new", "--masterauth", "new")
    assert secrets_of(local, 3, "new") == {secret}


def test_a_cluster_without_a_secret_gets_one_only_when_all_nodes_start(local):
    local.succeeds("up", *PAIR, "--", f"--{SECRET}", "")
    assert local.on_node("restart", 1).status == 0
    assert secrets_of(local) == {""}
    local.succeeds("down")
    local.succeeds("up", *PAIR, "--forget-directives")
    assert len(secrets_of(local) - {""}) == 1


def test_a_node_from_elsewhere_gets_the_secret_and_is_not_cut_off_by_one(local, tmp_path):
    other = Local(local.server, tmp_path / "other")
    other.port = local.port + 1
    local.succeeds("up", *ALONE, *LOGIN)
    other.succeeds("up", *ALONE, *LOGIN, "--", f"--{SECRET}", "")
    with client(other.address(0), password="hush") as connection:
        connection.execute_command("CLUSTER RESET HARD")
    done = shoal("add-node", other.address(0), local.address(0), *LOGIN)
    assert done.status == 0, done
    assert len(secrets_of(local) - {""}) == 1
    local.succeeds("down")
    remove_setting(settings_file(local, 0), SECRET)
    with client(other.address(0), password="hush") as connection:
        connection.config_set(SECRET, "")
    assert "bus admits anyone" in local.succeeds("up", *ALONE, *LOGIN)
    assert secrets_of(local) == {""}


def test_protected_mode_on_a_network_closes_the_bus_too(local):
    local.succeeds("up", *ALONE)
    assert secrets_of(local, 1, None) == {""}
    local.succeeds("down")
    local.succeeds("up", *ALONE, "--host", "0.0.0.0")
    assert secrets_of(local, 1, None) != {""}


def test_another_server_gets_no_generated_secret_but_keeps_a_chosen_one(local):
    local.succeeds("up", *PAIR)
    local.succeeds("down")
    change_settings(settings_file(local, 1), {SECRET: "sixteen-characters"})
    assert "Only --tls closes it" in shoal_process(*local.argv("up", *PAIR, "--server", "false")).out
    saved = [effective_values(settings_file(local, index).parent, ()).get(SECRET) for index in (0, 1)]
    assert saved == [None, "sixteen-characters"]


def test_new_and_existing_folders_are_private(local):
    def modes() -> list[int]:
        return [folder.stat().st_mode & 0o777 for folder in (local.directory, local.home)]

    local.succeeds("up", *ALONE)
    assert modes() == [0o700, 0o700]
    for start in (lambda: local.on_node("restart"), lambda: local.run("up", "--ensure")):
        local.directory.chmod(0o755)
        local.home.chmod(0o755)
        assert start().status == 0
        assert modes() == [0o755, 0o700]  # the user may have made --dir


def test_the_api_closes_its_bus_and_a_folder_that_has_only_its_data(tmp_path):
    with Cluster(primaries=1, replicas=1, password="hush") as cluster:
        found = set()
        for node in cluster.nodes:
            with client(f"{node.host}:{node.port}", password="hush") as connection:
                found.add(connection.config_get(SECRET)[SECRET])
        assert len(found) == 1 and found != {""}
    folder = tmp_path / "data"
    for other_files, mode in (([], 0o700), ([], 0o700), (["notes"], 0o755)):
        for name in other_files:
            (folder / name).touch()
        with Server(directory=folder):
            assert folder.stat().st_mode & 0o777 == mode
        folder.chmod(0o755)
