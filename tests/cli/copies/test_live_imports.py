"""Cutting over from a real Redis while a seeded application writes."""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from random import Random

import pytest

from shoal.cli.network.client import Client
from shoal.cli.transfer import scan
from shoal.cluster.slots import key_slot
from tests.cli.conftest import client, shoal
from tests.processes.nodes import running_cluster
from tests.support.peers import REDIS88_SERVER, needs

pytestmark = [pytest.mark.processes, needs(REDIS88_SERVER)]

REDIS = (str(REDIS88_SERVER),)
GUIDE = Path(__file__).parents[3] / "docs" / "operations" / "backups.md"
KEYS_OF_A_TYPE = 30
WRITES = {
    "string": ("SET @ #", "APPEND @ #", "SET @ # EX 9000"),
    "counter": ("INCR @",),
    "hash": ("HSET @ # #", "HINCRBY @ seen 1"),
    "list": ("RPUSH @ #", "LPOP @"),
    "set": ("SADD @ #", "SADD @ m#"),
    "zset": ("ZADD @ # m#",),
    "stream": ("XADD @ * n #",),
    "visitors": ("PFADD @ #", "PFCOUNT @"),
}
OF_ANY_TYPE = ("DEL @", "EXPIRE @ 9#", "PERSIST @")


def after_each_pipeline(patch, step):
    """Let the application write whenever the tool has a reply, so that the seed decides the order."""

    async def call_and_write(link, *arguments, **options):
        replies = await call_many(link, *arguments, **options)
        step()
        return replies

    call_many = Client.call_many
    patch.setattr(Client, "call_many", call_and_write)
    patch.setattr(scan, "_SCAN_COUNT", 30)


def commands_of_the_guide(source, target):
    section = GUIDE.read_text().partition("### Cut over")[2].partition("\n#")[0]
    places = {"redis://127.0.0.1:6400/1": source.address, "redis://127.0.0.1:6379/3": target.address}
    lines = re.findall(r"^\$ shoal ((?:import|compare) .*)", section, re.MULTILINE)
    return [[places.get(word, word) for word in shlex.split(line)] for line in lines]


@pytest.mark.parametrize("seed", range(2))
def test_a_cutover_from_a_redis_cluster_ends_without_a_difference(pair, tmp_path, monkeypatch, seed):
    def write(times=3):
        for _ in range(times):
            kind = random.choice(list(WRITES))
            key = f"{kind}:{random.randrange(KEYS_OF_A_TYPE)}"
            words = random.choice(OF_ANY_TYPE if random.random() < 0.3 else WRITES[kind]).split()
            number = str(random.randrange(100, 999))
            slot = key_slot(key.encode())
            (link,) = (links[port] for first, last, (_, port, *_) in ranges if first <= slot <= last)
            link.execute_command(*(word.replace("@", key).replace("#", number) for word in words))

    _, target = pair
    random = Random(seed)
    with running_cluster(tmp_path / "redis", 3, 0, "--save", "", command=REDIS) as shards:
        ranges = shards[0].ask("CLUSTER", "SLOTS")
        links = {node.port: client(node.address) for node in shards}
        first, last, comparison = commands_of_the_guide(shards[0], target)
        write(600)
        with monkeypatch.context() as patch:
            after_each_pipeline(patch, write)
            for _ in range(1 + seed):
                done = shoal(*first)
                errors = [line for line in done.lines if line.startswith("[ERR]")]
                assert all("Add --prune" in line for line in errors) and not done.err, done
        write(200)
        done = shoal(*last)
        assert (done.status, "Deleted" in done.out) == (0, True), done.out
        done = shoal(*comparison)
        assert (done.status, "WARNING" in done.out) == (0, False), done.out
        for link in links.values():
            link.close()
