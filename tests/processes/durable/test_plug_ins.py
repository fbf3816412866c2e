"""A plug-in's command that raises in durable mode loses nothing."""

from contextlib import suppress
from pathlib import Path

import hiredis
import pytest

from tests.processes.durable.shards import CLUSTER, DURABLE, create, wait_until_ok
from tests.processes.mixed_cluster import accepts
from tests.processes.nodes import running_nodes, wait_until

pytestmark = pytest.mark.processes

PLUG_IN = ("--load-commands", "tests.processes.server.faulty_commands", "--enable-debug-command", "yes")
KEY = "{tag}hash"


@pytest.fixture
def shard(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).resolve().parents[3]), prepend=":")
    with running_nodes(tmp_path, 2, *CLUSTER, *DURABLE, *PLUG_IN, "--repl-diskless-sync-delay", "0") as nodes:
        create(nodes)
        wait_until_ok(nodes)
        nodes[0].ask("HSET", KEY, "field", "value")
        yield nodes


def fail_over(primary, replica):
    """The primary has no files, so all that survives comes from the replica."""
    primary.kill()
    primary.start()
    wait_until(lambda: replica.ask("ROLE")[0] == "master", "the replica takes over")
    wait_until_ok([primary, replica])


def test_what_a_failed_command_changed_is_confirmed_before_its_error(shard):
    primary, replica = shard
    primary.ask("SET", f"{KEY}:old", "value")
    with pytest.raises(hiredis.ReplyError, match="internal error"):
        primary.ask("HALF", KEY, "bug")
    assert replica.ask("DEBUG", "DIGEST") == (digest := primary.ask("DEBUG", "DIGEST"))
    fail_over(primary, replica)
    assert sorted(replica.ask("KEYS", "*")) == [KEY, f"{KEY}:new"]
    assert replica.ask("DEBUG", "DIGEST") == digest


def test_a_replica_on_which_the_command_fails_confirms_it_only_after_a_new_sync(shard):
    primary, replica = shard
    with suppress(ConnectionResetError):  # the primary may give up waiting, and then acknowledges nothing
        primary.ask("PRIMARYONLY", "key")
        assert replica.ask("DBSIZE") == 2
    wait_until(lambda: primary.info("stats")["sync_full"] == "2", "the replica syncs again")
    wait_until_ok(shard)
    wait_until(lambda: accepts(primary, "later", "value"), "the replica confirms again")
    fail_over(primary, replica)
    assert (replica.ask("GET", "key"), replica.ask("HGET", KEY, "field")) == ("value", "value")
