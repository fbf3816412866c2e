"""Each reader gets expiring hash fields in the format that it supports: Redis 8's or Valkey 9's."""

from __future__ import annotations

from random import Random

import pytest

from shoal.cluster.effects import LogLine
from shoal.node import builtin_commands
from shoal.node.persistence.dump_payload import dump, restore
from shoal.node.persistence.rdb_reader import RdbEntry, RdbReader
from shoal.node.resp.writer import encode_command
from shoal.node.server.config.config import Config
from shoal.node.server.server import Server
from shoal.node.server.state.arbiter import DatasetJob, Request
from shoal.node.server.state.session import Session

builtin_commands.load()
NOW_MS = 1_700_000_000_000
EXPIRY_MS = NOW_MS + 100_000
REDIS_8, VALKEY_9 = b"REDIS0012", b"VALKEY080"

VALKEY_8 = (b"version", b"8.0.0")
SHOAL = (b"version", b"9.0.0", b"capa", b"fork-offset")
REPLICAS = {
    "redis": ((), REDIS_8),
    "ours": (SHOAL, REDIS_8),
    "valkey 9.1": ((b"version", b"9.1.2"), VALKEY_9),
    "valkey 10": ((b"version", b"10.0.0"), VALKEY_9),
}


class Primary:
    """A server that has one hash."""

    def __init__(self, *, diskless: bool = True, fields_expire: bool = True) -> None:
        config = Config(repl_diskless_sync_delay=0, repl_diskless_sync=diskless)
        self.server = Server(config, Random(1), lambda: 0, now_ms=NOW_MS, run_id="0" * 40)
        self.client = self.connect()
        self.run(b"HSET", b"hash", b"a", b"1", b"b", b"2")
        if fields_expire:
            self.run(b"HPEXPIREAT", b"hash", b"%d" % EXPIRY_MS, b"FIELDS", b"1", b"a")

    def connect(self) -> Session:
        return self.server.connect("127.0.0.1:50000", "127.0.0.1:6379")

    def run(self, *argv: bytes, client: Session | None = None) -> bytes:
        client = client or self.client
        self.server.receive(client, encode_command(argv))
        answer = b"".join(client.out)
        client.out.clear()
        client.out_bytes = 0
        return answer

    def attach(self, *replconf: bytes) -> Session:
        """Connect a replica with these REPLCONF options and request a full sync."""
        replica = self.connect()
        self.run(b"REPLCONF", b"capa", b"eof", b"capa", b"psync2", *replconf, client=replica)
        self.server.receive(replica, encode_command((b"PSYNC", b"?", b"-1")))
        return replica

    def snapshot(self, replica: Session) -> bytes:
        """Return the bytes between the end marks."""
        for turn in range(1, 10):
            self.server.begin_turn(NOW_MS + 100 * turn)
        _, _, rest = b"".join(replica.out).partition(b"$EOF:")
        return rest.partition(b"\r\n")[2].partition(rest[:40])[0]


def fields_in(snapshot: bytes) -> dict[bytes, int]:
    (entry,) = [event for event in RdbReader().feed(snapshot) if isinstance(event, RdbEntry)]
    expiries: dict[bytes, int] = entry.value.expiries.at
    return expiries


@pytest.mark.parametrize(("replconf", "signature"), REPLICAS.values(), ids=REPLICAS)
def test_a_replica_gets_the_form_that_its_version_reads(
    replconf: tuple[bytes, ...], signature: bytes
) -> None:
    primary = Primary()
    snapshot = primary.snapshot(primary.attach(*replconf))
    assert snapshot.startswith(signature)
    assert fields_in(snapshot) == {b"a": EXPIRY_MS}


@pytest.mark.parametrize("replconf", [*(replconf for replconf, _ in REPLICAS.values()), VALKEY_8])
def test_without_expiring_fields_every_replica_gets_rdb_10(replconf: tuple[bytes, ...]) -> None:
    primary = Primary(fields_expire=False)
    assert primary.snapshot(primary.attach(*replconf)).startswith(b"REDIS0010")


def test_valkey_8_is_refused_with_the_reason_if_fields_expire() -> None:
    primary = Primary()
    reason = "fields of hashes expire here, which Valkey 8.0.0 does not know (9.0 does)"
    replica = primary.attach(*VALKEY_8)
    assert b"".join(replica.out) == f"-NOMASTERLINK Can't SYNC: {reason}\r\n".encode()
    log_lines = [effect.text for effect in primary.server.effects if isinstance(effect, LogLine)]
    assert [line for line in log_lines if line.endswith(reason)] != []
    assert primary.server.replication.stream.attached == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("replconf", "file_form", "by_disk"),
    [
        ((), "redis", True),
        ((), "valkey", False),
        (SHOAL, "redis", True),
        (SHOAL, "valkey", True),
        ((b"version", b"9.1.2"), "redis", False),
        ((b"version", b"9.1.2"), "valkey", True),
    ],
)
def test_the_rdb_file_is_sent_only_to_replicas_that_can_read_it(
    replconf: tuple[bytes, ...], file_form: str, *, by_disk: bool
) -> None:
    for fields_expire in (True, False):
        primary = Primary(diskless=False, fields_expire=fields_expire)
        primary.run(b"CONFIG", b"SET", b"rdb-field-expiry-format", file_form.encode())
        primary.attach(*replconf)
        assert (Request(DatasetJob.SYNC_SAVE) in primary.server.arbiter.requests) == (
            by_disk or not fields_expire
        )


def test_files_and_dump_use_the_configured_format() -> None:
    primary = Primary()
    for form, signature, version in ((b"valkey", VALKEY_9, 80), (b"redis", REDIS_8, 12)):
        primary.run(b"CONFIG", b"SET", b"rdb-field-expiry-format", form)
        assert primary.snapshot(primary.attach(b"rdb-only", b"1")).startswith(signature)
        payload = primary.run(b"DUMP", b"hash").split(b"\r\n", 1)[1][:-2]
        assert payload[-10:-8] == version.to_bytes(2, "little")
        assert restore(payload).expiries.at == {b"a": EXPIRY_MS}


@pytest.mark.parametrize("for_valkey", [False, True])
@pytest.mark.parametrize("replconf", [(), SHOAL, (b"version", b"9.1.2")], ids=["redis", "ours", "valkey"])
def test_a_restored_hash_reaches_every_kind_of_replica(
    replconf: tuple[bytes, ...], *, for_valkey: bool
) -> None:
    """Shoal reads both payload formats. Redis and Valkey reject each other's, so they get commands."""
    primary = Primary()
    value = restore(dump(primary.server.keyspace.databases[0].peek(b"hash")))
    replica = primary.attach(*replconf)
    primary.snapshot(replica)
    primary.run(b"REPLCONF", b"ACK", b"0", client=replica)
    primary.run(b"RESTORE", b"copy", b"0", dump(value, for_valkey=for_valkey))
    stream = b"".join(replica.out)
    assert (b"RESTORE" in stream) == (replconf == SHOAL)
    assert (b"HPEXPIREAT" in stream) == (replconf != SHOAL)


def test_values_of_redis_8_8_reach_a_shoal_but_no_valkey() -> None:
    primary = Primary()
    primary.run(*b"XADD s IDMP p m * f v".split())
    assert primary.snapshot(primary.attach(*SHOAL)).startswith(b"REDIS0014")
    assert b"".join(primary.attach(b"version", b"9.1.2").out).startswith(b"-NOMASTERLINK")
