"""ACL: permission checks, authentication, the log of denials and ACL files."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from shoal.node.server.acl.lines import AclError, UserLine
from shoal.node.server.state.host import NoHost
from tests.unit.server.client import Client, World, fields

NO_KEY = "NOPERM No permissions to access a key"
NO_CHANNEL = "NOPERM No permissions to access a channel"


def no_command(name: str, username: str = "ann") -> str:
    return f"NOPERM User {username} has no permissions to run the '{name}' command"


class Files(NoHost):
    """A host with files in memory and predictable random bytes."""

    def __init__(self, **files: str) -> None:
        self.files = files

    def read_file(self, path: str) -> str:
        if path not in self.files:
            raise OSError(2, "No such file or directory")
        return self.files[path]

    def rewrite_file(self, path: str, change: Callable[[str], str]) -> str:
        self.files[path] = change(self.files.get(path, ""))
        return self.files[path]

    def random_bytes(self, size: int) -> bytes:
        return bytes(range(size))


def user(world: World, *rules: str, name: str = "ann") -> Client:
    """Create a user with these rules and return a client that is logged in as it."""
    assert world.client()("ACL", "SETUSER", name, "on", "nopass", *rules) == "OK"
    client = world.client()
    assert client("AUTH", name, "x") == "OK"
    return client


# --- permissions ---------------------------------------------------------------------------------------


def test_commands_keys_and_channels_are_denied_with_redis_error_texts() -> None:
    ann = user(World(), "+get", "+publish", "~a*", "&c")
    assert ann("GET", "a1") is None
    assert ann("GET", "b") == NO_KEY
    assert ann("SET", "a", 1) == no_command("set")
    assert ann("PUBLISH", "d", 1) == NO_CHANNEL
    assert ann("CONFIG", "GET", "port") == no_command("config|get")


def test_only_restricted_users_are_checked() -> None:
    world = World()
    ann, free = user(world, "+@all", "~*", "&*", "-flushall"), world.client()
    assert ann.session.restricted and not free.session.restricted
    world.client()("ACL", "SETUSER", "ann", "+@all")
    assert not ann.session.restricted
    world.client()("ACL", "SETUSER", "default", "-flushall")
    assert free.session.restricted
    assert free("FLUSHALL") == no_command("flushall", "default")


def test_each_key_needs_the_permission_for_its_use() -> None:
    ann = user(World(), "+@all", "%R~r*", "%W~w*")
    assert ann("COPY", "r", "w") == 0
    assert ann("COPY", "w", "r") == NO_KEY
    assert ann("MGET", "r1", "r2", "x") == NO_KEY
    assert ann("EXISTS", "w") == 0  # nothing is read, so either kind will do
    assert ann("EXISTS", "x") == NO_KEY


def test_the_keys_of_migrate_are_checked() -> None:
    ann = user(World(), "+@all", "~mine", "~KEYS")
    line = ("MIGRATE", "127.0.0.1", 1, "", 0, 10)
    assert ann(*line, "KEYS", "theirs", "KEYS", "mine") == NO_KEY
    assert ann(*line, "AUTH", "KEYS", "KEYS", "mine") == "NOKEY"


def test_selectors_do_not_combine_their_permissions() -> None:
    ann = user(World(), "(+get ~a)", "(+set ~b)")
    assert ann("GET", "a") is None
    assert ann("SET", "b", 1) == "OK"
    assert ann("GET", "b") == NO_KEY


def test_sort_by_and_get_need_permission_to_read_all_keys() -> None:
    world = World()
    ann = user(world, "+sort", "~list")
    denied = "ERR {} option of SORT denied due to insufficient ACL permissions."
    assert ann("SORT", "list", "BY", "w*") == denied.format("BY")
    assert ann("SORT", "list", "GET", "#") == denied.format("GET")
    assert ann("SORT", "list", "BY", "nosort") == []
    world.client()("ACL", "SETUSER", "ann", "%R~*")
    assert ann("SORT", "list", "BY", "w*") == []


def test_commands_before_authentication_need_no_permission() -> None:
    ann = user(World())
    assert ann("PING") == no_command("ping")
    assert ann("HELLO", 2)[0] == "server"
    assert ann("RESET") == "RESET"
    assert ann("ACL", "WHOAMI") == "default"


def test_exec_denies_a_command_that_was_revoked_after_it_was_queued() -> None:
    world = World()
    ann = user(world, "+@all", "~*")
    ann("MULTI")
    ann("SET", "a", 1)
    ann("GET", "a")
    world.client()("ACL", "SETUSER", "ann", "-set")
    error, value = ann("EXEC")
    assert str(error) == (
        "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This"
        " command is no longer allowed for the following reason: no permission to execute the command or"
        " subcommand"
    )
    assert value is None


def test_a_denial_while_queueing_aborts_the_transaction() -> None:
    ann = user(World(), "+multi", "+exec")
    ann("MULTI")
    assert ann("SET", "a", 1) == no_command("set")
    assert ann("EXEC") == "EXECABORT Transaction discarded because of previous errors."


def test_a_script_has_the_rights_of_its_user() -> None:
    ann = user(World(), "+eval", "+get", "~a")
    assert ann("EVAL", "return redis.call('get', 'a')", 0) is None
    denied = ann("EVAL", "return redis.call('set', 'a', 1)", 0)
    assert denied.startswith(
        "ERR ACL failure in script: User ann has no permissions to run the 'set' command"
    )
    denied = ann("EVAL", "return redis.call('get', 'b')", 0)
    assert "ACL failure in script: No permissions to access a key" in denied
    check = "return {redis.acl_check_cmd('get', 'a'), redis.acl_check_cmd('get', 'b')}"
    assert ann("EVAL", check, 0) == [1, None]


def test_a_blocked_client_is_checked_again_before_it_is_served() -> None:
    world = World()
    ann, bob, admin = user(world, "+blpop", "~a"), user(world, "+blpop", "~a", name="bob"), world.client()
    for client in (ann, bob):
        client.send(b"BLPOP a 0\r\n")
    admin("ACL", "SETUSER", "ann", "resetkeys", "~b")
    admin("RPUSH", "a", "element")
    assert ann.received() == [NO_KEY]
    assert bob.received() == [["a", "element"]]


def test_the_last_store_key_of_georadius_is_checked() -> None:
    ann = user(World(), "+@all", "~mine")
    line = ("GEORADIUS", "mine", 0, 0, 1, "m", "STORE", "mine", "STORE")
    assert ann(*line, "theirs") == NO_KEY
    assert ann(*line, "mine") == 0


# --- authentication ------------------------------------------------------------------------------------


def test_auth_needs_an_enabled_user_and_a_valid_password() -> None:
    world = World()
    admin, client = world.client(), world.client()
    admin("ACL", "SETUSER", "ann", ">one", ">two")
    wrong = "WRONGPASS invalid username-password pair or user is disabled."
    assert client("AUTH", "ann", "one") == wrong
    admin("ACL", "SETUSER", "ann", "on")
    assert client("AUTH", "ann", "three") == wrong
    assert client("AUTH", "nobody", "one") == wrong
    assert client("HELLO", 2, "AUTH", "ann", "one")[0] == "server"
    admin("ACL", "SETUSER", "ann", "<two")
    assert client("AUTH", "ann", "two") == wrong


def test_the_default_user_decides_whether_clients_must_authenticate() -> None:
    world = World(requirepass="secret")
    admin, client = world.client(), world.client()
    assert client("PING") == "NOAUTH Authentication required."
    assert admin("AUTH", "secret") == "OK"
    admin("ACL", "SETUSER", "default", "nopass")
    assert client("PING") == "PONG"
    admin("ACL", "SETUSER", "default", "off")
    assert client("PING") == "NOAUTH Authentication required."
    assert admin("PING") == "PONG"
    admin("CONFIG", "SET", "requirepass", "other")
    assert client("AUTH", "default", "other").startswith("WRONGPASS")  # the user is still disabled
    admin("ACL", "SETUSER", "default", "on")
    assert client("AUTH", "other") == "OK"


def test_deluser_disconnects_clients_and_replies_to_its_caller_first() -> None:
    world = World()
    ann, other = user(world, "+@all"), world.client()
    other("AUTH", "ann", "")
    assert ann("ACL", "DELUSER", "ann", "nobody") == 1
    assert other.is_dropped and not ann.is_dropped
    assert ann.session in world.server.closing


def test_subscribers_are_disconnected_only_if_they_lose_a_channel() -> None:
    world = World()
    ann, rest = user(world, "+@all", "&a*", "&b"), user(world, "+@all", "&a*", "&b", name="rest")
    ann("SUBSCRIBE", "a1")
    rest("PSUBSCRIBE", "a*")
    admin = world.client()
    admin("ACL", "SETUSER", "ann", "resetchannels", "&a*")
    assert not ann.is_dropped
    admin("ACL", "SETUSER", "ann", "resetchannels", "&b")
    assert ann.is_dropped
    admin("ACL", "SETUSER", "rest", "resetchannels", "&a?")
    assert rest.is_dropped  # patterns are compared literally
    assert "sub=1" not in admin("CLIENT", "LIST")


def test_clients_are_listed_and_killed_by_user() -> None:
    world = World()
    ann, admin = user(world, "+@all"), world.client()
    assert " user=ann " in ann("CLIENT", "INFO")
    assert admin("CLIENT", "KILL", "USER", "nobody") == "ERR No such user 'nobody'"
    assert admin("CLIENT", "KILL", "USER", "ann") == 1
    assert ann.is_dropped


# --- the log and the counters ----------------------------------------------------------------------------


def test_the_log_merges_equal_denials() -> None:
    world = World()
    ann, admin = user(world, "+get", "+eval", "+multi", "~a"), world.client()
    ann("GET", "b")
    ann("GET", "b")
    ann("EVAL", "return redis.pcall('set', 'a', 1)", 0)
    ann("MULTI")
    ann("SET", "a", 1)
    admin("AUTH", "ann2", "x")
    world.pass_time(1500)
    entries = [dict(zip(entry[::2], entry[1::2], strict=True)) for entry in admin("ACL", "LOG")]
    found = [(e["reason"], e["context"], e["object"], e["username"], e["count"]) for e in entries]
    assert found == [
        ("auth", "toplevel", "AUTH", "ann2", 1),
        ("command", "multi", "set", "ann", 1),
        ("command", "lua", "set", "ann", 1),
        ("key", "toplevel", "b", "ann", 2),
    ]
    assert [entry["entry-id"] for entry in entries] == [3, 2, 1, 0]
    assert entries[0]["age-seconds"] == "1.5"
    assert " user=ann " in entries[3]["client-info"]
    assert admin("ACL", "LOG", 1)[0][1] == 1
    assert admin("ACL", "LOG", "RESET") == "OK"
    assert admin("ACL", "LOG") == []
    info = fields(admin("INFO", "stats"))
    assert [info[f"acl_access_denied_{kind}"] for kind in ("auth", "cmd", "key", "channel")] == list("1220")
    admin("CONFIG", "RESETSTAT")
    assert fields(admin("INFO", "stats"))["acl_access_denied_key"] == "0"


def test_the_log_is_as_long_as_configured() -> None:
    world = World(acllog_max_len=3)
    ann = user(world, "+get")
    for number in range(5):
        ann("GET", number)
    assert len(world.client()("ACL", "LOG")) == 3


def test_the_slow_log_redacts_passwords() -> None:
    world = World(slowlog_log_slower_than=0)
    admin = world.client()
    admin("ACL", "SETUSER", "ann", ">secret")
    assert ["ACL", "SETUSER", "(redacted)", "(redacted)"] in [one[3] for one in admin("SLOWLOG", "GET")]


# --- files -----------------------------------------------------------------------------------------------


def test_users_are_saved_and_loaded() -> None:
    world = World(aclfile="users.acl")
    world.server.host = files = Files()
    ann, admin = user(world, "+get", "~a", "(+set ~b)"), world.client()
    assert admin("ACL", "SAVE") == "OK"
    assert files.files["users.acl"] == (
        "user ann on nopass sanitize-payload ~a resetchannels -@all +get (~b resetchannels -@all +set)\n"
        "user default on nopass sanitize-payload ~* &* +@all\n"
    )
    admin("ACL", "SETUSER", "bob")
    assert admin("ACL", "LOAD") == "OK"
    assert admin("ACL", "USERS") == ["ann", "default"]
    assert not ann.is_dropped and not admin.is_dropped


def test_a_load_disconnects_only_deleted_users_and_subscribers_that_lose_a_channel() -> None:
    world = World(aclfile="users.acl")
    world.server.host = Files(**{"users.acl": "user ann on nopass +@all ~a &kept\n"})
    reader, keeps, loses, bob = (
        user(world, "+@all", "~*", "&*", name=name) for name in [*["ann"] * 3, "bob"]
    )
    keeps("SUBSCRIBE", "kept")
    loses("SUBSCRIBE", "lost")
    assert reader("ACL", "LOAD") == "OK"
    assert [one.is_dropped for one in (reader, keeps, loses, bob)] == [False, False, True, True]
    assert [reader("GET", "a"), reader("GET", "b")] == [None, NO_KEY]


def test_only_the_last_login_of_hello_counts() -> None:
    world = World()
    user(world, "+@all")
    client = world.client()
    client("HELLO", 2, "AUTH", "nobody", "x", "AUTH", "ann", "x")
    assert [client("ACL", "WHOAMI"), client("ACL", "LOG")] == ["ann", []]


def test_a_bad_file_changes_nothing_and_all_errors_are_reported() -> None:
    world = World(aclfile="users.acl")
    text = "user a +nothing\nnonsense\n\nuser a on\nuser b (~x\nuser c perhaps maybe\n"
    world.server.host = Files(**{"users.acl": text})
    admin = world.client()
    assert admin("ACL", "LOAD") == (
        "ERR users.acl:1: Error in applying operation '+nothing': Unknown command or category name in ACL. "
        "users.acl:2 should start with user keyword followed by the username. "
        "WARNING: Duplicate user 'a' found on line 4. "
        "users.acl:5: Unmatched parenthesis in selector definition."
        "users.acl:6: Syntax error. See rule 1 of user 'c'. "
        "WARNING: ACL errors detected, no change to the previously active ACL rules was performed"
    )
    assert admin("ACL", "USERS") == ["default"]


@pytest.mark.parametrize(("space", "name"), [("\xa0", "U+00A0 (NO-BREAK SPACE)"), ("\t", "U+0009 (TAB)")])
def test_a_character_that_looks_like_a_space_is_named(space: str, name: str) -> None:
    world = World(aclfile="users.acl")
    world.server.host = Files(**{"users.acl": f"user{space}ann on\r\n"})
    assert f"Column 5 holds {name}" in world.client()("ACL", "LOAD")


def test_configured_users_exist_at_startup() -> None:
    world = World()
    world.server.config.users = [
        UserLine(b"ann", (b"on", b"nopass", b"+get")),
        UserLine(b"default", (b"on", b"nopass", b"~*", b"+@all", b"-flushall")),
    ]
    world.server.acl.load_at_startup()
    client = world.client()
    assert client("FLUSHALL") == no_command("flushall", "default")
    assert client("PUBLISH", "c", 1) == NO_CHANNEL  # the line resets the default user first
    assert client("ACL", "LIST")[0] == "user ann on nopass sanitize-payload resetchannels -@all +get"


@pytest.mark.parametrize(
    ("lines", "aclfile", "reason"),
    [
        ([UserLine(b"a", (b"+nothing",))], "", "Unknown command or category name in ACL"),
        ([UserLine(b"a b", ())], "", "Spaces not allowed in ACL usernames"),
        ([UserLine(b"a", ())], "users.acl", "but not both"),
        ([], "users.acl", "Aborting Redis startup because of ACL errors: Error loading ACLs, opening file"),
    ],
)
def test_invalid_users_prevent_startup(lines: list[UserLine], aclfile: str, reason: str) -> None:
    world = World(aclfile=aclfile)
    world.server.config.users = lines
    with pytest.raises(AclError, match=reason):
        world.server.acl.load_at_startup()


def test_config_rewrite_replaces_user_lines_in_place() -> None:
    world = World()
    world.server.config.file = "redis.conf"
    world.server.host = files = Files(**{"redis.conf": "user ann on\n# end\nuser gone on\n"})
    admin = world.client()
    admin("ACL", "SETUSER", "ann", "off")
    assert admin("CONFIG", "REWRITE") == "OK"
    assert files.files["redis.conf"] == (
        "user ann off sanitize-payload resetchannels -@all\n# end\n"
        "user default on nopass sanitize-payload ~* &* +@all\n"
    )


def test_genpass_returns_the_requested_number_of_bits() -> None:
    world = World()
    world.server.host = Files()
    admin = world.client()
    assert admin("ACL", "GENPASS") == bytes(range(32)).hex()
    assert admin("ACL", "GENPASS", 5) == "00"
    assert "must be the number of bits" in admin("ACL", "GENPASS", 4097)


@pytest.mark.parametrize("line", ["RPOPLPUSH {} {}", "LMOVE {} {} LEFT RIGHT"])
def test_a_move_needs_both_of_its_keys(line):
    client = World().client()
    for key in ("mine", "other"):
        client("RPUSH", key, "a")
    client("ACL", "SETUSER", "app", "on", "nopass", "~mine*", "+@all")
    client("AUTH", "app", "any")
    assert client(*line.format("mine", "other").split()).startswith("NOPERM")
    assert client(*line.format("other", "mine").split()).startswith("NOPERM")
    assert client(*line.format("mine", "mine2").split()) == "a"
