"""Every command takes the URL of a plain port, and none ignores its database."""

from __future__ import annotations

import io
from collections.abc import Iterator

import pytest

from shoal import Server
from shoal.cli.arguments import build_parser
from shoal.cli.errors import CliError
from shoal.cli.local.client_settings import plain_url
from shoal.cli.main import main
from shoal.cli.migration.progress import PlainProgress
from shoal.cli.network.addresses import Address
from shoal.cli.running import parse_arguments
from shoal.cli.tls_choice import choose_tls
from tests.cli.conftest import HOST, shoal, shoal_process
from tests.cli.local.single_shard import succeeds
from tests.cli.mock_server import mock_server, nodes_reply
from tests.cli.runs import OF_RUNS
from tests.cli.whole_databases import FILLED, KEYS, contents, plain
from tests.cli.whole_databases import cluster as cluster
from tests.cli.whole_databases import running as running

pytestmark = pytest.mark.processes

LIBRARY = "#!lua name=shop\nredis.register_function('price', function() return %d end)"


def url(port: int, database: object = "") -> str:
    return f"redis://{HOST}:{port}/{database}"


def sizes(port: int) -> dict[int, int]:
    return {db: keys for db in range(7) if (keys := plain(port, db).dbsize())}


def refusal(*arguments: object) -> str:
    done = shoal(*arguments)
    assert done.status == 1, done
    return done.out + done.err


@pytest.fixture(scope="module")
def standalone() -> Iterator[Server]:
    with Server() as server:
        yield server


@pytest.fixture
def old(standalone: Server, monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory) -> int:
    """The port of a server whose databases 0 and 5 are equal, so that no check would tell them apart."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
    standalone.reset()
    plain(standalone.port).function_flush()
    for db in (0, 5):
        plain(standalone.port, db).mset(KEYS)
    return standalone.port


# --- call and import -----------------------------------------------------------------------------------


def test_call_runs_in_the_database_of_its_url(cluster, old):
    assert "does not serve database 16" in refusal("call", url(cluster.port, 16), "FLUSHDB")
    assert "only its primary" in refusal("call", "--only-replicas", url(cluster.port, 1), "FLUSHDB")
    succeeds("call", url(cluster.port, 3), "FLUSHDB")
    succeeds("call", url(cluster.port, 3), "INCR", "calls")
    assert contents(cluster) == [*FILLED[:3], {"calls": "1"}]
    assert "does not serve database 16" in refusal("call", url(old, 16), "FLUSHDB")
    succeeds("call", url(old, 5), "FLUSHDB")
    assert sizes(old) == {0: 40}


@pytest.mark.parametrize("policy", ["noeviction", "volatile-lru"])
@pytest.mark.parametrize(
    ("source", "target", "arrived"),
    [(0, "", 0), (5, "", 5), (0, 5, 5), (5, 0, 0), ("", 0, 0)],
)
def test_import_copies_only_the_database_of_its_urls(running, old, policy, source, target, arrived):
    running.reset()
    for node in running.nodes:
        node.client().config_set("maxmemory-policy", policy, "maxmemory", "1gb")
    done = shoal("import", url(running.port, target), "--from", url(old, source))
    assert ("Imported 40 keys" in done.out, done.status) == (True, 1 if source == "" else 0)
    assert (sizes(old), sizes(running.plain_node.plain_port)) == ({0: 40, 5: 40}, {arrived: 40})


def test_a_url_with_database_0_gets_a_note_only_if_keys_are_left_out(cluster, old, tmp_path):
    assert shoal("backup", url(old, 0), tmp_path).err == ""
    assert "keeps database 5" in succeeds("import", url(cluster.port, 6), "--from", url(old, 0))


def test_import_does_not_guess_a_database(cluster, old):
    assert "say which one" in refusal("import", url(cluster.port, 6), "--from", old)
    assert "not serve database 16" in refusal("import", url(cluster.port, 16), "--from", url(old, 0))
    assert "not serve database 16" in refusal("import", url(cluster.port, 6), "--from", url(old, 16))
    assert "the source itself" in refusal("import", url(old, 1), "--from", url(old, 0))
    assert sizes(old) == {0: 40, 5: 40}
    plain(old, 5).flushdb()
    succeeds("import", url(cluster.port, 6), "--from", old)
    assert sizes(cluster.plain_node.plain_port)[6] == 40 and contents(cluster) == FILLED


@pytest.mark.parametrize("policy", ["noeviction", "volatile-lru"])
def test_an_import_that_renumbers_can_stop_and_go_on(cluster, old, policy, monkeypatch):
    for node in cluster.nodes:
        node.client().config_set("maxmemory-policy", policy)
    source, target = plain(old, 0), plain(cluster.plain_node.plain_port, 5)
    command = ("import", url(cluster.port, 5), "--from", url(old, 0), "--pipeline", 7)

    def stop_half_way(*_: object) -> None:
        if target.dbsize() > 20:
            raise CliError("stopped")

    with monkeypatch.context() as patch:
        patch.setattr(PlainProgress, "keys", stop_half_way)
        assert "stopped" in refusal(*command)
    assert {*source.keys(), *target.keys()} == set(KEYS)
    succeeds(*command)
    assert target.mget(KEYS) == list(KEYS.values())


def test_import_copies_function_libraries_and_replaces_one_only_on_request(cluster, old):
    def prices() -> set[int]:
        return {node.client().fcall("price", 0) for node in cluster.nodes}

    command = ("import", url(cluster.port, 6), "--from", url(old, 0))
    plain(old).function_load(LIBRARY % 1)
    for _ in range(2):
        assert "Copied 1 function library" in succeeds(*command)
    plain(old).function_load(LIBRARY % 2, replace=True)
    assert "library shop is left out" in refusal(*command) and prices() == {1}
    succeeds(*command, "--replace")
    assert prices() == {2} and plain(old).fcall("price", 0) == 2


def test_search_indexes_go_with_their_database(cluster, old):
    plain(old, 0).execute_command("FT.CREATE", "books", "SKIPINITIALSCAN", "SCHEMA", "title", "TEXT")
    plain(old, 0).hset("book", "title", "tides")
    assert "Imported 40 keys." in succeeds("import", url(cluster.port, 4), "--from", url(old, 5))
    entry = cluster.plain_node.plain_port
    assert "and 1 search index" in succeeds("import", url(entry, 6), "--from", url(old, 0))
    assert [each.id for each in plain(entry, 6).ft("books").search("tides").docs] == ["book"]
    assert not plain(entry, 0).execute_command("FT._LIST")


def test_whole_databases_are_copied_and_compared_through_a_plain_port(cluster, old):
    entry = cluster.plain_node.plain_port
    plain(old).flushall()
    assert "Imported 164 keys." in succeeds("import", old, "--from", entry, "--copy")
    assert "No difference in 164 keys." in succeeds("compare", old, entry)
    plain(old).flushall()
    assert "Imported 41 keys." in succeeds("import", old, "--from", url(entry, 2), "--replace")
    assert contents(cluster) == FILLED


def test_a_cluster_is_not_imported_into_itself_even_without_config_get(cluster):
    entry = cluster.plain_node.plain_port
    plain(entry).execute_command("ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all", "-config")
    for source in (entry, url(entry, 1), f"redis://app:pw@{HOST}:{entry}/1"):
        for target in (cluster.port, url(entry, 1), url(entry, 2)):
            assert "is the source itself" in refusal("import", target, "--from", source, "--replace")
    assert contents(cluster) == FILLED


# --- all commands --------------------------------------------------------------------------------------

WITHOUT_A_SERVER = {"up", "ls", "check-rdb", "check-aof", "torture", "completion", "help", "version"}
FOR_ONE_DATABASE = {
    **dict.fromkeys(("stop", "kill", "pause", "resume", "restart"), "URL"),
    "cli": "URL",
    "call": "URL PING",
    "why": "key URL",
    "restore": "URL backup",
    "import": "URL --from 1",
    "compare": "URL 1",
}
FOR_ALL_DATABASES = {
    **dict.fromkeys(
        ("down", "status", "logs", "scale", "check", "info", "dashboard", "top", "events"), "URL"
    ),
    **dict.fromkeys(("create", "reshard", "rebalance", "moves", "fix"), "URL"),
    "add-node": "1 URL",
    "del-node": "URL 1",
    "failover": "URL 1",
    "set-timeout": "URL 100",
    "backup": "URL backup",
}


def test_each_declaration_gets_the_whole_url_and_has_decided_about_its_database():
    parser, lines = build_parser(), FOR_ONE_DATABASE | FOR_ALL_DATABASES
    assert parser._known.keys() == WITHOUT_A_SERVER | OF_RUNS | lines.keys()
    for name, line in lines.items():
        words = line.replace("URL", f"rediss://ada:pw@{HOST}:6379/0?ssl_ca_certs=/a%20b").split()
        options = parse_arguments(parser, [name, *words])
        assert (options.database, options.user, options.password) == (0, "ada", "pw")
        assert choose_tls(options).cacert == "/a b"
        assert name == "cli" or options.declaration.reads_database == (name in FOR_ONE_DATABASE), name


def test_the_commands_for_a_cluster_find_it_behind_any_plain_port(cluster, tmp_path):
    for node in cluster.nodes:
        assert shoal("info", node.plain_port, "--json").document["keys"] == 4 * 41
    entry = url(cluster.plain_node.plain_port, 1)
    move = ("reshard", "--databases", 1, "--to", cluster.nodes[0].port, "--dry-run")
    for name, *rest in (("check",), ("events",), ("top",), ("fix",), ("backup", tmp_path), move):
        done = shoal(name, entry, *rest)
        assert (done.status, done.err) == (0, f"shoal {name} covers all databases, not only database 1.\n")
    assert len(list(tmp_path.glob("*.rdb"))) == 3


def test_restore_changes_only_the_database_of_its_url(cluster, tmp_path):
    entry = cluster.plain_node.plain_port
    plain(entry, 0).execute_command("FT.CREATE", "books", "SCHEMA", "title", "TEXT")
    succeeds("backup", entry, tmp_path)
    plain(entry).flushall()
    assert "only in databases 0, 1, 2, 3" in refusal("restore", url(entry, 5), tmp_path)
    assert "Restored 41 keys." in succeeds("restore", url(entry, 1), tmp_path)
    assert contents(cluster) == [{}, FILLED[1], {}, {}]


def test_restore_gives_a_database_another_number_with_its_indexes(cluster, tmp_path):
    entry = cluster.plain_node.plain_port
    plain(entry, 0).execute_command("FT.CREATE", "books", "SCHEMA", "title", "TEXT")
    plain(entry, 0).execute_command("FT.DICTADD", "words", "tide")
    plain(entry, 0).hset("book", "title", "tides")
    succeeds("backup", entry, tmp_path)
    plain(entry).flushall()
    assert "42 keys and 1 search index" in succeeds("restore", url(entry, 5), tmp_path, "--from-database", 0)
    assert sizes(entry) == {5: 42} and not plain(entry, 0).execute_command("FT._LIST")
    assert [each.id for each in plain(entry, 5).ft("books").search("tides").docs] == ["book"]
    assert list(plain(entry, 5).execute_command("FT.DICTDUMP", "words")) == ["tide"]


def test_the_indexes_of_a_database_without_keys_are_restored_and_imported(cluster, old, tmp_path):
    plain(old, 6).execute_command("FT._SEPARATE")
    plain(old, 6).execute_command("FT.CREATE", "books", "SCHEMA", "title", "TEXT")
    succeeds("backup", old, tmp_path)
    entry = cluster.plain_node.plain_port
    for command in (("import", entry, "--from", old), ("restore", url(entry, 6), tmp_path)):
        plain(entry).flushall()
        succeeds(*command)
        assert list(plain(entry, 6).execute_command("FT._LIST")) == ["books"]


def test_a_restore_can_be_repeated_with_libraries_whose_names_differ_in_case(old, tmp_path):
    plain(old).function_load(LIBRARY % 1)
    plain(old).function_load(LIBRARY.replace("shop", "SHOP").replace("price", "cost") % 2)
    succeeds("backup", old, tmp_path)
    assert "Restored 80 keys" in succeeds("restore", old, tmp_path)


def test_the_dots_in_a_printed_url_do_not_replace_the_password(monkeypatch):
    printed = plain_url(Address(HOST, 6379), 1, has_password=True, tls_files={})
    monkeypatch.setenv("REDISCLI_AUTH", "exported")
    parser = build_parser()
    for name, line in (FOR_ONE_DATABASE | FOR_ALL_DATABASES).items():
        words = line.replace("URL", printed).split()
        assert parse_arguments(parser, [name, *words]).password == "exported"
        options = parse_arguments(parser, [name, "--user", "ada", "-a", "pw", *words])
        assert (options.user, options.password) == ("ada", "pw")


def test_a_user_without_info_is_told_so(cluster):
    entry = cluster.plain_node.plain_port
    plain(entry).execute_command("ACL", "SETUSER", "web", "on", ">pw", "~*", "+@all", "-@dangerous")
    assert "must be allowed to run INFO" in refusal("info", f"redis://web:pw@{HOST}:{entry}/1")


def test_a_tunnel_to_a_plain_port_does_not_lead_to_another_cluster_with_its_usual_port(cluster):
    info = ("shoal_version:0.3.0", "redis_mode:standalone", "run_id:elsewhere", "tcp_port:6379")
    with mock_server(
        nodes_reply("\r\n".join((f"listener0:name=tcp,port={cluster.port}", *info, "")))
    ) as tunnel:
        assert "does not lead to the same cluster" in refusal("call", tunnel, "FLUSHALL")
    assert contents(cluster) == FILLED


def test_why_looks_for_a_key_in_the_database_of_its_url(cluster):
    entry = cluster.plain_node.plain_port
    home = f"Database 1 lives on {HOST}:{cluster.primary_of_database(1).port}"
    assert succeeds("why", url(entry, 1)).startswith(home)
    assert home in succeeds("why", "b", url(entry, 1))
    assert "3 of 3 nodes answer" in succeeds("why", f"{HOST}:{entry}")
    assert "does not serve database 16" in refusal("why", "b", url(entry, 16))


# --- the cluster of shoal up ---------------------------------------------------------------------------


@pytest.fixture
def up(tmp_path, monkeypatch):
    """The JSON document of two shards with TLS, in a default folder."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    options = ("--plain", "--tls", "--port", 0, "--primaries", 2, "--replicas", 0)
    yield shoal_process("up", "--detach", "--json", *options).document
    shoal("down")


def test_the_shell_reaches_a_whole_database_and_says_when_it_leaves_one_out(up, capsysbinary, monkeypatch):
    def cli(*arguments: object, input: bytes = b"") -> tuple[list[str], str]:
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(input)))
        assert main(["cli", *map(str, arguments)]) == 0
        out, err = capsysbinary.readouterr()
        return out.decode().split(), err.decode()

    assert cli("DBSIZE") == (["0"], "")
    cli(up["url"], "MSET", "a", 1, "b", 2)
    assert cli("-n", 1, "GET", "b") == cli("-n", 1, "DBSIZE") == (["2"], "")
    assert sorted(cli("-n", 1, "--scan")[0]) == ["a", "b"]
    assert cli("DBSIZE") == (["0"], "This is only database 0; -n 1 has 2 keys.\n")
    assert cli("GET", "a") == ([], "This is only database 0; -n 1 has 2 keys.\n")
    assert cli("-n", 0, "DBSIZE") == (["0"], "")
    lines = b"SET a 0\nSELECT 1\nFLUSHDB\nDBSIZE\nSELECT 0\nDBSIZE\n"
    assert cli(input=lines) == (["OK", "OK", "OK", "0", "OK", "1"], "")
    for way_back in (b"SELECT 0", b"RESET"):
        assert cli(input=b"SELECT 1\n%b\nCLUSTER KEYSLOT a\n" % way_back)[0][-1] == "15495"
    cli("--pipe", input=b"SET b 0\nSELECT 2\nSET a 2\nRENAME a b\nSELECT 0\nINCR b\n")
    assert cli(input=b"GET b\nSELECT 2\nGET b\n") == (["1", "OK", "2"], "")


def test_why_names_a_plain_port_that_is_down(up):
    def causes(kind: str, *subject: object) -> list[str]:
        return [each["cause"] for each in shoal("why", *subject, "--json").document[kind]]

    first, second = sorted(up["nodes"], key=lambda node: node["plain_port"])
    succeeds("check", up["url"])
    succeeds("kill", second["address"])
    assert causes("cautions").count("plain-port-down") == 1
    assert causes("findings", up["url"].replace("/1?", "/2?")).count("plain-port-down") == 0
    closed = up["url"].replace(f"{first['plain_port']}/1", f"{second['plain_port']}/2")
    assert "plain-port-down" in causes("findings", closed)
    assert "plain-port-down" in causes("findings", second["plain_port"])
