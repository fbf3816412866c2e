"""No number in a directive or an argument may overflow a C type."""

from __future__ import annotations

import pytest

from shoal.node.dataset.dataset_check import check_dataset
from shoal.node.resp.writer import encode_command
from tests.unit.server.client import Client, World

EXTREMES = [2**31, 2**32, 2**53, 2**63 - 1, 2**63, 2**64 - 1, 2**64, -(2**31) - 1, -(2**63) + 1, -(2**63)]
COMMANDS = """
    SET s v EX #; SET s v PX #; SET s v PXAT #; SET s v EXAT #; GETEX s PX #; PSETEX s # v; EXPIRE s #;
    PEXPIRE s # GT; PEXPIREAT s #; EXPIREAT s #; RESTORE s # $ REPLACE; RESTORE s # $ REPLACE ABSTTL;
    RESTORE s 0 $ REPLACE IDLETIME #; RESTORE s 0 $ REPLACE FREQ #; SCAN #; SCAN 0 COUNT #;
    HSCAN h #; HSCAN h 0 COUNT #; SSCAN t #; SSCAN t 0 COUNT #; ZSCAN z #; ZSCAN z 0 COUNT #;
    MEMORY USAGE l SAMPLES #; MEMORY USAGE z SAMPLES #; MEMORY USAGE h SAMPLES #; MEMORY USAGE x SAMPLES #;
    HPEXPIRE h # FIELDS 1 1; HPEXPIREAT h # FIELDS 1 1; HINCRBY h 1 #; SPOP t #; SINTERCARD 2 t t LIMIT #;
    LINDEX l #; LSET l # v; LRANGE l # -1; LRANGE l 0 #; LTRIM l # -1; LTRIM l 0 #; LREM l # 1; RPOP l #;
    LPOS l 1 RANK #; LPOS l 1 COUNT #; LPOS l 1 MAXLEN #; LMPOP 1 l LEFT COUNT #; SORT l LIMIT # #;
    SORT z BY nosort LIMIT 1 #; ZRANGE z # # REV; ZRANGE z 0 #; ZRANGE z 0 9 BYSCORE LIMIT # #;
    ZRANGE z + - BYLEX REV LIMIT 1 #; ZRANGESTORE d z # -1; ZREMRANGEBYRANK z # #; ZPOPMAX z #;
    ZMPOP 1 z MIN COUNT #; ZINTERCARD 2 z t LIMIT #; XADD x #-# f #; XADD x #-* f v; XSETID x #-#;
    XADD x MAXLEN ~ # * f v; XSETID x 9-9 ENTRIESADDED #"""
WORKLOAD = [b"SET s v KEEPTTL", b"PTTL s", b"GET s", b"XADD x * f v", b"XADD x * f v", b"HGET h 1"]


def populate(client: Client) -> None:
    members = range(600)
    pairs = [member for member in members for _ in range(2)]
    for command in ("HSET", "h", *pairs), ("ZADD", "z", *pairs), ("SADD", "t", *members):
        client(*command)
    client("RPUSH", "l", *members)
    client("XADD", "x", "1-1", "f", "v")
    client("SET", "s", "v")


def run_workload(world: World, client: Client) -> list[object]:
    """Run the commands as bytes, and then after Python has parsed them."""
    world.pass_time(61_000)
    client.send(b"".join(encode_command(line.split()) for line in WORKLOAD))
    client.send(b"".join(line + b"\r\n" for line in WORKLOAD))
    return client.received()


@pytest.mark.slow
def test_arguments():
    world = World(databases=2)
    client, originals, failures = world.client(), world.client(), []
    originals("SELECT", 1)
    populate(originals)
    payload = originals("DUMP", "s").encode(errors="surrogateescape")
    for command in COMMANDS.split(";"):
        for number in EXTREMES:
            words = command.replace("#", str(number)).split()
            for key in set("shtlzx") & set(words):
                originals("COPY", key, key, "DB", 0, "REPLACE")
            reply = client(*[payload if word == "$" else word for word in words])
            if "internal error" in str([reply, run_workload(world, client)]):
                failures.append(" ".join(words))
    assert failures == []
    check_dataset(world.server.keyspace)


@pytest.mark.slow
def test_directives():
    world = World()
    client, failures = world.client(), []
    client("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu")
    words = client("CONFIG", "GET", "*")
    for name, default in zip(words[::2], words[1::2], strict=True):
        for number in EXTREMES if default.lstrip("-").isdigit() else ():
            reply = client("CONFIG", "SET", name, number)
            if reply == "OK":
                reply = [run_workload(world, client), client("CONFIG", "SET", name, default)]
            if "internal error" in str(reply):
                failures.append((name, number))
    assert failures == []


@pytest.mark.parametrize("limits", ["# # #", "0 # 0", "# 0 0"])
@pytest.mark.parametrize("number", [2**63 - 1, 2**64 - 1])
def test_output_limits(limits, number):
    world = World()
    client = world.client()
    client("CONFIG", "SET", "client-output-buffer-limit", "normal " + limits.replace("#", str(number)))
    assert len(run_workload(world, client)) == 2 * len(WORKLOAD)
