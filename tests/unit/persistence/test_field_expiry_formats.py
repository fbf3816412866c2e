"""Hashes whose fields expire, in the form that whoever gets them reads: Redis 8's, Valkey 9's, or none."""

from __future__ import annotations

from random import Random

import pytest

from shoal.cluster.effects import Note
from shoal.node import builtin_commands
from shoal.node.persistence.dump_payload import dump, restore
from shoal.node.persistence.rdb_reader import RdbEntry, RdbReader
from shoal.node.resp.writer import encode_command
from shoal.node.server.config.config import Config
from shoal.node.server.effects import SaveForReplicas
from shoal.node.server.server import Server
from shoal.node.server.session import Session

builtin_commands.load()
NOW_MS = 1_700_000_000_000
DEADLINE_MS = NOW_MS + 100_000
REDIS_8, VALKEY_9 = b"REDIS0012", b"VALKEY080"

VALKEY_8 = (b"version", b"8.1.1")
OUR_EARLIER = (b"version", b"8.0.0")
OURS = (b"version", b"9.0.0", b"capa", b"rdb12")
SAID = {
    "redis": ((), REDIS_8),
    "our earlier versions": (OUR_EARLIER, REDIS_8),
    "ours": (OURS, REDIS_8),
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
            self.run(b"HPEXPIREAT", b"hash", b"%d" % DEADLINE_MS, b"FIELDS", b"1", b"a")

    def connect(self) -> Session:
        return self.server.connect("127.0.0.1:50000", "127.0.0.1:6379")

    def run(self, *words: bytes, client: Session | None = None) -> bytes:
        client = client or self.client
        self.server.receive(client, encode_command(words))
        answer = b"".join(client.out)
        client.out.clear()
        client.out_bytes = 0
        return answer

    def attach(self, *said: bytes) -> Session:
        """A replica that says so about itself and asks for all data."""
        replica = self.connect()
        self.run(b"REPLCONF", b"capa", b"eof", b"capa", b"psync2", *said, client=replica)
        self.server.receive(replica, encode_command((b"PSYNC", b"?", b"-1")))
        return replica

    def snapshot(self, replica: Session) -> bytes:
        """What it is sent between the end marks."""
        for turn in range(1, 10):
            self.server.begin_turn(NOW_MS + 100 * turn)
        _, _, rest = b"".join(replica.out).partition(b"$EOF:")
        return rest.partition(b"\r\n")[2].partition(rest[:40])[0]


def fields_in(snapshot: bytes) -> dict[bytes, int]:
    (entry,) = [event for event in RdbReader().feed(snapshot) if isinstance(event, RdbEntry)]
    deadlines: dict[bytes, int] = entry.value.expiries.at
    return deadlines


@pytest.mark.parametrize(("said", "signature"), SAID.values(), ids=SAID)
def test_a_replica_gets_the_form_that_its_version_reads(said: tuple[bytes, ...], signature: bytes) -> None:
    primary = Primary()
    snapshot = primary.snapshot(primary.attach(*said))
    assert snapshot.startswith(signature)
    assert fields_in(snapshot) == {b"a": DEADLINE_MS}


@pytest.mark.parametrize("said", [*(said for said, _ in SAID.values()), VALKEY_8])
def test_without_such_fields_all_get_what_redis_7_reads(said: tuple[bytes, ...]) -> None:
    primary = Primary(fields_expire=False)
    assert primary.snapshot(primary.attach(*said)).startswith(b"REDIS0010")


def test_a_valkey_that_knows_no_such_fields_is_refused_and_both_logs_say_why() -> None:
    primary = Primary()
    reason = "fields of hashes expire here, which Valkey 8.1.1 does not know (9.0 does)"
    replica = primary.attach(*VALKEY_8)
    assert b"".join(replica.out) == f"-NOMASTERLINK Can't SYNC: {reason}\r\n".encode()
    notes = [effect.text for effect in primary.server.effects if isinstance(effect, Note)]
    assert [note for note in notes if note.endswith(reason)] != []
    assert primary.server.replication.stream.attached == []


@pytest.mark.parametrize(
    ("said", "file_form", "by_disk"),
    [
        ((), "redis", True),
        ((), "valkey", False),
        (OURS, "redis", True),
        (OURS, "valkey", True),
        ((b"version", b"9.1.2"), "redis", False),
        ((b"version", b"9.1.2"), "valkey", True),
    ],
)
def test_a_file_is_sent_only_to_who_reads_its_form(
    said: tuple[bytes, ...], file_form: str, *, by_disk: bool
) -> None:
    for fields_expire in (True, False):
        primary = Primary(diskless=False, fields_expire=fields_expire)
        primary.run(b"CONFIG", b"SET", b"rdb-field-expiry-format", file_form.encode())
        primary.server.effects.clear()
        primary.attach(*said)
        saves = [effect for effect in primary.server.effects if isinstance(effect, SaveForReplicas)]
        assert bool(saves) == (by_disk or not fields_expire)


def test_files_and_dump_have_the_form_that_the_directive_says() -> None:
    primary = Primary()
    for form, signature, version in ((b"valkey", VALKEY_9, 80), (b"redis", REDIS_8, 12)):
        primary.run(b"CONFIG", b"SET", b"rdb-field-expiry-format", form)
        assert primary.snapshot(primary.attach(b"rdb-only", b"1")).startswith(signature)
        payload = primary.run(b"DUMP", b"hash").split(b"\r\n", 1)[1][:-2]
        assert payload[-10:-8] == version.to_bytes(2, "little")
        assert restore(payload).expiries.at == {b"a": DEADLINE_MS}


@pytest.mark.parametrize("for_valkey", [False, True])
@pytest.mark.parametrize("said", [(), OURS, (b"version", b"9.1.2")], ids=["redis", "ours", "valkey"])
def test_a_restored_hash_reaches_replicas_of_any_make(said: tuple[bytes, ...], *, for_valkey: bool) -> None:
    """Ours read every payload. Others are sent commands, for they would refuse the other's."""
    primary = Primary()
    value = restore(dump(primary.server.keyspace.databases[0].peek(b"hash")))
    replica = primary.attach(*said)
    primary.snapshot(replica)
    primary.run(b"REPLCONF", b"ACK", b"0", client=replica)
    primary.run(b"RESTORE", b"copy", b"0", dump(value, for_valkey=for_valkey))
    stream = b"".join(replica.out)
    assert (b"RESTORE" in stream) == (said == OURS)
    assert (b"HPEXPIREAT" in stream) == (said != OURS)
