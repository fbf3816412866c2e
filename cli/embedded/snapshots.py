"""Turns a snapshot into commands, which fill a server or a cluster of any shape after each reset."""

from __future__ import annotations

import os
import secrets
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from shoal.cli.backup_files import find_snapshots
from shoal.cli.embedded.clock import Clock
from shoal.cli.embedded.directives import Config, render
from shoal.cli.embedded.errors import Error, public_errors
from shoal.cli.embedded.ports import reserve_port
from shoal.cli.embedded.process import NodeProcess
from shoal.cli.local.state import LOG_FILE
from shoal.cli.network.addresses import LOCAL_HOST, Address
from shoal.cli.network.blocking import BlockingClient, Command
from shoal.cli.topology.info_fields import keys_by_database

_READER: Config = {"bind": LOCAL_HOST, "save": "", "databases": 256, "logfile": LOG_FILE}


class Contents(NamedTuple):
    functions: list[Command]
    """For every primary."""
    definitions: list[Command]
    """The search indexes, for any one primary. They must precede the keys."""
    keys: dict[int, dict[bytes, Command]]
    """By database."""


def read_snapshot(source: Path, directives: Mapping[str, str]) -> Contents:
    """Read a file, or a folder of `shoal backup`, through a temporary node. Raises Error."""
    with public_errors(), ExitStack() as cleanup:
        files = find_snapshots(source)
        home = Path(cleanup.enter_context(TemporaryDirectory(prefix="shoal-")), "node")
        home.mkdir()  # a node also has files beside its home
        address, password = Address(LOCAL_HOST, reserve_port(cleanup)), secrets.token_hex()
        own = render({**_READER, "port": address.port, "requirepass": password})
        own |= {name: directives[name] for name in ("load-commands", "databases") if name in directives}
        reader = NodeProcess(home, address, password, own)
        reader.clock = Clock(set_ms=0)  # the clock of the target decides what has expired
        if len(files) == 1:
            (home / "dump.rdb").symlink_to(files[0].path)
        cleanup.callback(reader.kill)
        try:
            reader.restart()
        except Error as problem:
            raise Error(f"cannot load {source}: {str(problem).splitlines()[-1]}") from None
        if len(files) > 1:
            _merge(source, address, password)
        client = cleanup.enter_context(closing(reader.connect(None)))
        restore = ("FUNCTION", "RESTORE", client.call("FUNCTION", "DUMP").data, "REPLACE")
        return Contents(
            [restore] if client.call("FUNCTION", "LIST").items else [],
            list(_definitions(client)),
            {db: dict(_keys(client, db)) for db in keys_by_database(reader.info("INFO", "keyspace"))},
        )


def _merge(source: Path, target: Address, password: str) -> None:
    """`shoal restore` knows which shard's copy of a key counts."""
    command = [sys.executable, "-P", "-m", "shoal", "restore", str(target), str(source)]
    environment = os.environ | {"REDISCLI_AUTH": password}
    done = subprocess.run(command, env=environment, input="", capture_output=True, text=True, check=False)
    if done.returncode:
        raise Error(f"cannot load {source}: {done.stdout}{done.stderr}")


def _definitions(client: BlockingClient) -> Iterator[Command]:
    for db in (0, *(each.integer for each in client.call("FT._DATABASES").items)):
        client.call("SELECT", db)
        if db:
            yield from (("SELECT", db), ("FT._SEPARATE",))
        for definition in client.call("FT._DEFINITIONS").items:
            name, *words = (word.data for word in definition.items)
            yield {b"FT.CREATE": b"FT._RESTORE", b"FT.ALIASADD": b"FT.ALIASUPDATE"}.get(name, name), *words
        for dictionary in client.call("FT._DICTLIST").items:
            terms = client.call("FT.DICTDUMP", dictionary.data).items
            yield "FT.DICTADD", dictionary.data, b"", *(term.data for term in terms)


def _keys(client: BlockingClient, db: int) -> Iterator[tuple[bytes, Command]]:
    client.call("SELECT", db)
    for keys in client.scan("COUNT", 200):
        client.send(*((name, key) for key in keys for name in ("PEXPIRETIME", "DUMP")))
        for key in keys:
            expiry_ms, payload = int(client.receive().checked().data), client.receive().checked().data
            yield key, ("RESTORE", key, max(expiry_ms, 0), payload, "ABSTTL", "REPLACE")


def all_commands(contents: Contents) -> list[Command]:
    """For a node that takes every key."""
    commands = [*contents.functions, *contents.definitions]
    for db, keys in contents.keys.items():
        commands += (("SELECT", db), *keys.values())
    return commands
