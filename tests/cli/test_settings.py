"""`shoal add-node` passes on users and directives. `shoal check` and `shoal why` compare them."""

from __future__ import annotations

import random
from contextlib import ExitStack
from pathlib import Path

import pytest

from shoal.node.persistence.functions_payload import dump_functions
from shoal.node.persistence.rdb_format import FUNCTION2
from shoal.node.persistence.rdb_primitives import encode_string
from tests.cli.conftest import SHOAL_SERVER, Nodes, ask, client, eventually, nodes_text, shoal
from tests.cli.node_settings import ADMIN, APP, AS_ADMIN, LIBRARY, only_shoal, subjects, succeeds
from tests.support.peers import REDIS7_SERVER, needs

pytestmark = pytest.mark.processes


def one_shard(nodes: Nodes, *directives: str) -> str:
    (address,) = nodes.start(1, *directives)
    succeeds("create", address, "--yes")
    return address


def file_of(nodes: Nodes, address: str) -> Path:
    return nodes.root / address.rpartition(":")[2] / "node.conf"


def test_an_open_node_gets_the_logins_functions_and_directives_of_a_locked_cluster(nodes):
    seed, (new,) = one_shard(nodes), nodes.start(1)
    ask(seed, "FUNCTION LOAD", LIBRARY)
    ask(seed, "CONFIG SET", "appendonly", "yes", "maxmemory", "1gb", "replica-priority", 7)
    ask(seed, "CONFIG SET", "masteruser", "admin", "masterauth", "hush-admin")
    ask(seed, "ACL SETUSER", "app", *APP)
    ask(seed, "ACL SETUSER", "admin", *ADMIN)
    ask(seed, "ACL SETUSER", "default", "reset")
    said = succeeds("add-node", new, seed, *AS_ADMIN)
    assert "appendonly: no -> yes" in said and "user default: replaced" in said
    assert "it has no configuration file" in said
    login = {"username": "admin", "password": "hush-admin"}
    with client(seed, **login) as member, client(new, **login) as added:
        assert [line.replace(" sanitize-payload", "") for line in added.acl_list()] == [
            line.replace(" sanitize-payload", "") for line in member.acl_list()
        ]
        assert added.fcall("f", 0) == 1
        names = ("appendonly", "maxmemory", "masteruser", "masterauth")
        assert added.config_get(*names) == member.config_get(*names)
        assert added.config_get("replica-priority") == {"replica-priority": "100"}
        assert added.info("persistence")["aof_rewrite_in_progress"] == 0
        member.execute_command("ACL SETUSER", "default", "on", "nopass", "+@all")  # for the fixture's check
        added.execute_command("ACL SETUSER", "default", "on", "nopass", "+@all")
    succeeds("check", seed, "--strict", *AS_ADMIN)


@only_shoal
def test_what_the_operator_gave_the_new_node_stays_and_is_named(nodes):
    seed = one_shard(nodes, "--maxmemory", "1gb", "--appendfsync", "always", "--masteruser", "app")
    ask(seed, "CONFIG SET", "masterauth", "hush-app")
    ask(seed, "ACL SETUSER", "app", *APP)
    new, untouched = nodes.start(2, "--maxmemory", "2gb", "--masterauth", "hush-other")
    ask(new, "ACL SETUSER", "app", "on", ">hush-other")
    said = succeeds("add-node", new, seed)
    assert 'keeps its own masterauth, masteruser "" (not app), maxmemory 2147483648 (not 1073741824)' in said
    assert "keeps its own user app" in said and "appendfsync: everysec -> always" in said
    assert ask(new, "AUTH", "app", "hush-other")
    assert "The nodes differ in the user app" in succeeds("add-node", untouched, seed, "--own-settings")
    assert ask(untouched, "ACL USERS") == ["default"]


@only_shoal
def test_a_new_primary_does_not_begin_to_need_replicas(nodes):
    seed, (new,) = one_shard(nodes, "--min-replicas-to-write", "1"), nodes.start(1)
    assert "keeps its own min-replicas-to-write" in succeeds("add-node", new, seed)
    assert ask(new, "CONFIG GET", "min-replicas-to-write") == {"min-replicas-to-write": "0"}


def test_a_user_without_config_and_acl_adds_a_node_only_with_force(nodes):
    seed, (new,) = one_shard(nodes), nodes.start(1)
    for address in (seed, new):
        ask(address, "ACL SETUSER", "admin", *ADMIN, "-config", "-acl")
    refused = shoal("add-node", new, seed, *AS_ADMIN)
    assert (refused.status, "No users were copied" in refused.err) == (1, True)
    assert len(nodes_text(new).splitlines()) == 1
    said = succeeds("add-node", new, seed, *AS_ADMIN, "--force")
    assert "No directives were copied" in said and "No users were copied" in said
    assert "Not all users were compared" in succeeds("check", seed, "--strict", *AS_ADMIN)
    assert "WARNING" not in succeeds("check", seed, *AS_ADMIN)


@only_shoal
def test_functions_reach_a_new_primary_by_any_means_that_the_user_has(nodes):
    seed, newcomers = one_shard(nodes), nodes.start(3)
    ask(seed, "FUNCTION LOAD", LIBRARY)
    cases = ("-function|load", "-function|list", "-function +function|list")
    for new, lacking in zip(newcomers, cases, strict=True):
        for address in (seed, *newcomers):
            ask(address, "ACL SETUSER", "admin", *ADMIN, *lacking.split())
        is_told = "No functions were copied" in succeeds("add-node", new, seed, *AS_ADMIN, "--force")
        assert (is_told, len(ask(new, "FUNCTION LIST"))) == (
            (True, 0) if lacking == cases[-1] else (False, 1)
        )


def snapshot_of(*libraries: str) -> bytes:
    items = b"".join(bytes([FUNCTION2]) + encode_string(code.encode()) for code in libraries)
    return b"REDIS0011" + items + b"\xff" + bytes(8)


def shard_with_a_broken_and_a_working_library(nodes: Nodes) -> str:
    seed = one_shard(nodes, "--enable-debug-command", "local")
    file_of(nodes, seed).with_name("dump.rdb").write_bytes(snapshot_of("#!js name=broken\n"))
    ask(seed, "DEBUG", "RELOAD", "NOSAVE")
    ask(seed, "FUNCTION LOAD", LIBRARY)
    return seed


@only_shoal
def test_a_library_that_has_failed_to_load_does_not_keep_a_backup_from_being_restored(nodes, tmp_path):
    seed = shard_with_a_broken_and_a_working_library(nodes)
    target = one_shard(nodes)
    ask(seed, "SET", "key", "value")
    succeeds("backup", seed, tmp_path / "backup")
    done = shoal("restore", target, tmp_path / "backup")
    assert done.status == 1
    assert "The function library broken is left out" in done.out + done.err
    assert (ask(target, "GET", "key"), ask(target, "FCALL", "f", 0)) == ("value", 1)


@only_shoal
def test_a_restore_names_a_library_that_loses_a_clash_in_its_snapshot(nodes, tmp_path):
    target = one_shard(nodes)
    snapshot = tmp_path / "clash.rdb"
    snapshot.write_bytes(snapshot_of(LIBRARY, LIBRARY.replace("name=lib", "name=rival")))
    done = shoal("restore", target, snapshot)
    assert done.status == 1
    assert "library rival is left out: ERR Function f already exists" in done.out + done.err
    assert ask(target, "FCALL", "f", 0) == 1


@only_shoal
def test_a_library_that_has_failed_to_load_does_not_keep_a_new_primary_out(nodes):
    seed, (new,) = shard_with_a_broken_and_a_working_library(nodes), nodes.start(1)
    assert "The function library broken has failed to load" in succeeds("add-node", new, seed)
    assert [len(ask(address, "FUNCTION LIST")) for address in (seed, new)] == [2, 1]


@only_shoal
def test_a_library_that_is_too_slow_for_function_load_reaches_a_new_primary(nodes):
    seed, (new,) = one_shard(nodes), nodes.start(1)
    slow = LIBRARY + " for i = 1, 1.5e8 do end"
    ask(seed, "FUNCTION RESTORE", dump_functions([slow.encode()]))
    succeeds("add-node", new, seed)
    assert ask(new, "FCALL", "f", 0) == 1


@only_shoal
def test_the_default_user_stays_open_if_the_tools_own_user_cannot_be_copied(nodes):
    seed, (new,) = one_shard(nodes), nodes.start(1)
    ask(seed, "ACL SETUSER", "admin", *ADMIN)
    ask(seed, "ACL SETUSER", "default", "resetpass", ">hush")
    ask(new, "ACL SETUSER", "admin", "off")
    refused = shoal("add-node", new, seed, *AS_ADMIN)
    assert refused.status == 1 and "refused the login" in refused.err
    assert ask(new, "PING")


@only_shoal
def test_passwords_are_saved_only_in_a_private_file(nodes):
    seed, (private, public) = one_shard(nodes, "--masterauth", "hush"), nodes.start_from_files(2)
    file_of(nodes, private).chmod(0o600)
    file_of(nodes, public).chmod(0o644)
    assert "WARNING" not in succeeds("add-node", private, seed)
    assert "masterauth" in file_of(nodes, private).read_text()
    assert "would hold passwords" in succeeds("add-node", public, seed)
    assert file_of(nodes, public).read_text() == ""


@only_shoal
def test_a_user_that_the_file_lacks_is_not_defined_twice(nodes):
    seed, (new,) = one_shard(nodes, "--timeout", "1000"), nodes.start_from_files(1)
    ask(new, "ACL SETUSER", "probe", "on", "nopass", "+ping")  # as from --user
    assert "its users may be defined outside of" in succeeds("add-node", new, seed)
    assert file_of(nodes, new).read_text() == ""


@only_shoal
def test_users_are_saved_in_the_acl_file(nodes, tmp_path):
    (path := tmp_path / "users.acl").touch(0o600)
    seed, (new,) = one_shard(nodes), nodes.start(1, "--aclfile", str(path))
    ask(seed, "ACL SETUSER", "app", *APP)
    assert "WARNING" not in succeeds("add-node", new, seed)
    assert path.read_text().splitlines() == ask(seed, "ACL LIST")


@only_shoal
@pytest.mark.parametrize("saving", ["CONFIG REWRITE", "ACL SAVE"])
def test_the_advised_command_saves_a_user(nodes, tmp_path, saving):
    if saving == "ACL SAVE":
        paths = [tmp_path / "first.acl", tmp_path / "second.acl"]
        for path in paths:
            path.touch(0o600)
        addresses = [nodes.start(1, "--aclfile", str(path))[0] for path in paths]
    else:
        addresses = nodes.start_from_files(2)
        paths = [file_of(nodes, address) for address in addresses]
    seed = addresses[0]
    succeeds("create", *addresses, "--yes")
    ask(seed, "ACL SETUSER", "app", "on")
    assert f"to all nodes, and then {saving}" in succeeds("check", seed)
    succeeds("call", seed, "ACL", "SETUSER", "app", "on")
    succeeds("call", seed, *saving.split())
    assert subjects(seed) == []
    assert all("user app on" in path.read_text() for path in paths)


@only_shoal
def test_a_new_primary_follows_most_members_and_the_odd_one_is_reported(cluster, nodes):
    ask(cluster[0], "CONFIG SET", "maxmemory-policy", "allkeys-lru")
    ask(cluster[0], "FUNCTION LOAD", LIBRARY)
    (new,) = nodes.start(1)
    assert "The nodes differ in maxmemory-policy" in succeeds("add-node", new, cluster[0])
    assert ask(new, "CONFIG GET", "maxmemory-policy") == {"maxmemory-policy": "noeviction"}
    lenient, strict = (shoal("check", new, "--json", *option) for option in ((), ("--strict",)))
    assert (lenient.status, lenient.document["ok"]) == (0, True)
    assert (strict.status, strict.document["ok"], strict.document["sound"]) == (1, False, True)
    odd = [each["variants"][-1] for each in strict.document["differences"]]
    assert odd == [{"value": value, "nodes": [cluster[0]]} for value in ("present", "allkeys-lru")]
    causes = [each["cause"] for each in shoal("why", "cluster", new, "--json").document["cautions"]]
    assert causes == ["different-functions", "different-eviction"]


@only_shoal
def test_a_strict_check_needs_every_replica_running_and_connected(nodes):
    seed, (replica,) = one_shard(nodes), nodes.start(1)
    succeeds("add-node", replica, seed, "--replica")
    eventually(lambda: shoal("check", seed, "--strict").status == 0, "the replica is connected")
    ask(replica, "CONFIG SET", "masteruser", "nobody", "masterauth", "wrong")
    ask(seed, "CLIENT KILL", "TYPE", "replica")
    eventually(lambda: "is not connected" in shoal("check", seed, "--strict").out, "the link is down")
    assert (shoal("check", seed).status, shoal("check", seed, "--strict").status) == (0, 1)
    nodes.kill(int(replica.rpartition(":")[2]))
    assert (shoal("check", seed).status, shoal("check", seed, "--strict").status) == (0, 1)


@needs(REDIS7_SERVER)
def test_the_same_rules_on_redis_and_on_shoal_are_no_difference(tmp_path):
    """Redis 7.0 lists other rules than it was given."""
    rng = random.Random(1)
    names = "@all @read @write @dangerous @admin @slow @keyspace get set info config config|get client"
    with ExitStack() as stack:
        old, (new,) = (
            one_shard(Nodes(REDIS7_SERVER, tmp_path, stack)),
            Nodes(SHOAL_SERVER, tmp_path, stack).start(1),
        )
        ask(old, "ACL SETUSER", "copied", *APP)
        assert "did not take" not in succeeds("add-node", new, old)
        for number in range(50):
            rules = [rng.choice("+-") + name for name in rng.choices(names.split(), k=4)]
            for address in (old, new):
                ask(address, "ACL SETUSER", f"user{number}", *APP[:5], *rules, f"(~a {' '.join(rules)})")
        assert ask(old, "ACL LIST") != ask(new, "ACL LIST")
        assert subjects(old) == []
        ask(new, "ACL SETUSER", "copied", "-hget")
        assert subjects(old) == ["the user copied"]
