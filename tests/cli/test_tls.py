"""`shoal up --tls`, and the other commands over TLS."""

from __future__ import annotations

import json
import shlex
import subprocess
from dataclasses import replace

import pytest

from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials, connected
from shoal.cli.network.tls import TlsOptions
from tests.cli.copies.stand_in import hang_up, once, stand_in
from tests.processes.launcher import SHOAL
from tests.processes.local_cluster import shoal
from tests.processes.nodes import running_node
from tests.support.certificates import TLS_CLUSTER, Authority, openssl, tls_nodes
from tests.support.patience import DEADLINE_SECONDS
from tests.support.peers import REDIS7_CLI, needs
from tests.support.ports import HOST, free_ports

pytestmark = [pytest.mark.processes, pytest.mark.smoke]


def output(*arguments: object) -> str:
    done = shoal(*arguments)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@needs(REDIS7_CLI)
def test_a_local_tls_cluster_is_managed_and_restarted(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "with space"))
    port = free_ports(3)[0]
    try:
        output("up", "--tls", "--detach", "--replicas", 0, "--port", port)
        lines = output("status", "--clients", "--port", port).splitlines()
        at = next(number for number, line in enumerate(lines) if line.startswith("redis-cli"))
        redis_cli, names = [REDIS7_CLI, *shlex.split(lines[at])[2:]], {}
        exec(f"from redis.cluster import RedisCluster\n{lines[at + 2].strip()}", names)
        with names["client"] as client:
            client.set("b", "value")  # in slot 3300
        output("reshard", "--ranges", 3300, "--to", f"{HOST}:{port + 1}", "--yes")
        output("down", "--port", port)

        files = json.loads(output("up", "--detach", "--json", "--port", port))["tls"]
        output("status", "--port", port)
        assert subprocess.check_output([*redis_cli, "GET", "b"], timeout=DEADLINE_SECONDS) == b"value\n"
        url = f"rediss://{HOST}:{port}"
        assert "certificate verify failed" in shoal("check", url).stderr
        output("backup", url, tmp_path, *(f"--{option}={path}" for option, path in files.items()))
        assert sum(b"value" in file.read_bytes() for file in tmp_path.glob("*.rdb")) == 1
    finally:
        shoal("down", "--port", port)


async def test_each_option_takes_effect_and_each_mistake_gets_advice(tmp_path, monkeypatch):
    authority, suite = Authority(tmp_path / "tls"), "TLS_AES_128_GCM_SHA256"
    good = TlsOptions(cacert=authority.ca, cert=authority.cert, key=authority.key)
    openssl("rehash", authority.directory)

    async def ping(tls: TlsOptions | None) -> str:
        try:
            async with connected(Address(HOST, node.port), Credentials(tls=tls)):
                return "served"
        except CliError as error:
            return str(error)

    with tls_nodes(tmp_path, authority, "--tls-ciphersuites", suite) as (node,):
        assert "add --tls" in await ping(None)
        for changes, expected in (
            ({"sni": "any.name", "tls_ciphersuites": suite}, "served"),
            ({"cacert": None, "insecure": True}, "served"),
            ({"cacert": None, "cacertdir": str(authority.directory)}, "served"),
            ({"cacert": Authority(tmp_path / "other").ca}, "name the server's CA with --cacert"),
            ({"cacert": "missing"}, "cannot use --cacert missing (No such file"),
            ({"cert": None, "key": None}, "wants --cert and --key"),
            ({"cert": None}, "--key needs --cert"),
            ({"sni": ".bad"}, "check --sni"),
            ({"tls_ciphers": "none"}, "cannot use --tls-ciphers"),
            ({"tls_ciphersuites": "TLS_AES_256_GCM_SHA384"}, "handshake failure"),
        ):
            assert expected in await ping(replace(good, **changes))
        monkeypatch.setenv("SSL_CERT_FILE", authority.ca)  # now the system trusts it
        assert await ping(replace(good, cacert=None)) == "served"
        assert "Hostname mismatch" in await ping(replace(good, cacert=None, sni="any.name"))


def test_an_import_works_if_only_one_side_has_tls(tmp_path):
    authority = Authority(tmp_path / "tls")
    files = f"ssl_ca_certs={authority.ca}&ssl_certfile={authority.cert}&ssl_keyfile={authority.key}"
    with tls_nodes(tmp_path, authority) as (secure,), running_node(tmp_path / "plain") as plain:
        url = f"rediss://{secure.address}?{files}"
        plain.ask("SET", "key", "value")
        output("import", url, "--from", plain.address)
        plain.ask("FLUSHALL")
        assert "only in A" in shoal("compare", url, plain.address, "--b-no-tls").stdout
        assert "only in B" in shoal("compare", plain.address, url).stdout
        output("import", plain.address, "--from", url)
        assert plain.ask("GET", "key") == "value"


def test_a_folder_named_tls_that_the_tool_did_not_create_is_never_deleted(tmp_path):
    key = tmp_path / "tls" / "private.key"
    key.parent.mkdir()
    key.touch()
    done = shoal("up", "--tls", "--detach", "--replicas", 0, "--port", 0, "--dir", tmp_path)
    shoal("down", "--delete", "--dir", tmp_path)
    assert key.exists()
    assert f"{key.parent} already exists" in done.stderr


def test_each_side_has_its_own_tls_options_and_its_own_advice(tmp_path):
    authority = Authority(tmp_path / "tls")
    with (
        tls_nodes(tmp_path, authority, "--tls-auth-clients", "no") as (secure,),
        running_node(tmp_path / "plain") as plain,
    ):
        secure.ask("SET", "key", "value")
        url = f"rediss://{secure.address}"
        copy = ("import", plain.address, "--copy", "--from")
        refusal = shoal(*copy, url).stderr
        assert f"TLS with the source {secure.address} failed" in refusal and "--from-insecure" in refusal
        assert "of the source begin with --from-" in shoal(*copy, url, "--insecure").stderr
        output(*copy, f"{url}?ssl_cert_reqs=none")
        output(*copy, secure.address, "--from-cacert", authority.ca)
        output("compare", plain.address, url, "--b-insecure")
        output("compare", url, plain.address, "--insecure")
        assert "TLS with side B" in shoal("compare", f"{url}/0", f"{url}/1", "--insecure").stderr
        assert "TLS with side B" in shoal("compare", f"{url}/0?ssl_cert_reqs=none", f"{url}/1").stderr
        named = f"{url}?ssl_ca_certs={authority.ca}&ssl_check_hostname=true"
        assert "Hostname mismatch" in shoal("info", named, "--sni", "any.name").stderr


def test_nodes_that_are_listed_by_ip_address_are_verified_against_the_seeds_name(tmp_path, monkeypatch):
    authority = Authority(tmp_path / "tls")
    authority.cert, authority.key = authority.issue("endpoint", names=["localhost"])
    monkeypatch.setenv("SSL_CERT_FILE", authority.ca)  # the system trusts it, so names are checked
    directives = (*TLS_CLUSTER, "--tls-auth-clients", "no")
    monkeypatch.setattr(Authority, "client", lambda _: TlsOptions(cacert=authority.ca).context)
    cluster = tls_nodes(tmp_path, authority, *directives, commands=[SHOAL] * 3)
    with cluster as nodes, running_node(tmp_path / "to") as to:
        first = nodes[0]
        output("create", *(node.address for node in nodes), "--yes", *authority.options)
        url = f"rediss://localhost:{first.port}"
        for key in ("a", "b"):  # on two shards
            output("cli", "-c", "-u", url, "SET", key, "value")
        output("check", url)
        output("import", to.address, "--from", url, "--copy")
        assert to.ask("DBSIZE") == 2
        assert "with --sni" in shoal("check", f"rediss://{first.address}").stderr


def test_a_password_is_not_sent_in_plain_text_to_a_port_that_hangs_up_as_a_tls_port_does(tmp_path):
    with (
        running_node(tmp_path) as node,
        stand_in(node, once("PING", hang_up), logins := once("AUTH", hang_up)) as port,
    ):
        done = shoal("import", node.address, "--from", port, "--from-pass", "secret")
    assert ("add --from-tls" in done.stderr, logins.seen) == (True, [])
