"""Turns a snapshot into commands, which fill a server or a cluster of any shape after each reset."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing
from pathlib import Path
from typing import NamedTuple

from shoal.cli.embedded.clock import Clock
from shoal.cli.embedded.errors import Error, public_errors
from shoal.cli.embedded.snapshot_reader import SnapshotReader, wait_for_returned_pops
from shoal.cli.network.addresses import Address
from shoal.cli.network.blocking import BlockingClient, Command, Frame
from shoal.cli.topology.info_fields import keys_by_database
from shoal.cluster.slots import key_slot

OVERWRITING_COMMANDS = {b"FT.CREATE": "FT._RESTORE", b"FT.ALIASADD": "FT.ALIASUPDATE"}
"""For each command of FT._DEFINITIONS that refuses an existing name, the one that overwrites it."""


class SnapshotContents(NamedTuple):
    functions: list[Command]
    """For every primary."""
    definitions: list[Command]
    """The search indexes, for any one primary. They must precede the keys."""
    keys: dict[int, dict[bytes, Command]]
    """By database."""
    split_rule: str = ""
    """A compaction rule whose keys are in two slots of database 0. No other database spans shards."""


def read_snapshot(source: Path, directives: Mapping[str, str]) -> SnapshotContents:
    """Read a file, or a folder of `shoal backup`, through a temporary node. Raises Error."""
    from shoal.cli.backup_files import find_snapshots  # slow to import, because it loads all data types

    with public_errors(), ExitStack() as cleanup:
        files = find_snapshots(source)
        shared = {name: directives[name] for name in ("load-commands", "databases") if name in directives}
        reader = SnapshotReader(cleanup, shared)
        reader.process.clock = Clock(set_ms=0)  # the clock of the target decides what has expired
        if len(files) == 1:
            reader.link_to(files[0].path)
        try:
            reader.process.restart()
        except Error as problem:
            raise Error(f"cannot load {source}: {str(problem).splitlines()[-1]}") from None
        if len(files) > 1:
            _merge(source, reader.address, reader.password)
        client = cleanup.enter_context(closing(reader.process.connect(None)))
        wait_for_returned_pops(client)
        restore = ("FUNCTION", "RESTORE", client.call("FUNCTION", "DUMP").data, "REPLACE")
        return SnapshotContents(
            [restore] if client.call("FUNCTION", "LIST").items else [],
            list(_definitions(client)),
            {db: dict(_keys(client, db)) for db in keys_by_database(reader.process.info("INFO", "keyspace"))},
            next(_split_rules(client), ""),
        )


def _merge(source: Path, target: Address, password: str) -> None:
    """Load a backup of several shards with `shoal restore`, which knows which copy of a key counts."""
    command = [sys.executable, "-P", "-m", "shoal", "restore", "--json", str(target), str(source)]
    environment = os.environ | {"REDISCLI_AUTH": password}
    done = subprocess.run(command, env=environment, input="", capture_output=True, text=True, check=False)
    # A program that ignores SIGCHLD gets the exit status 0 from every child, so the report counts too.
    try:
        errors = json.loads(done.stdout)["errors"]
    except ValueError:
        raise Error(f"cannot load {source}: {done.stdout}{done.stderr}") from None
    if errors or done.returncode:
        raise Error(f"cannot load {source}: {'; '.join(errors) or done.stderr}")


def _definitions(client: BlockingClient) -> Iterator[Command]:
    """Yield the commands that recreate the search indexes of all databases."""
    for db in (0, *(each.integer for each in client.call("FT._DATABASES").items)):
        client.call("SELECT", db)
        yield "SELECT", db
        yield from definitions_of(db, client.call)


def definitions_of(db: int, call: Callable[..., Frame]) -> Iterator[Command]:
    """The commands that create the search indexes and dictionaries of a database, in which `call` runs."""
    if db:
        yield ("FT._SEPARATE",)
    for definition in call("FT._DEFINITIONS").items:
        name, *words = definition.items
        yield OVERWRITING_COMMANDS.get(name.data, name.text), *(word.data for word in words)
    for dictionary in call("FT._DICTLIST").items:
        terms = call("FT.DICTDUMP", dictionary.data).items
        yield "FT.DICTADD", dictionary.data, b"", *(term.data for term in terms)


def _split_rules(client: BlockingClient) -> Iterator[str]:
    """Yield the time series compaction rules whose two keys are in different slots."""
    client.call("SELECT", 0)
    for keys in client.scan("COUNT", 1000, "TYPE", "TSDB-TYPE"):
        for key in keys:
            info = client.call("TS.INFO", key).items
            rules = info[[name.data for name in info[::2]].index(b"rules") * 2 + 1]
            for target in (rule.items[0] for rule in rules.items):
                if key_slot(key) != key_slot(target.data):
                    yield f"{key.decode(errors='backslashreplace')} -> {target.text}"


def _keys(client: BlockingClient, db: int) -> Iterator[tuple[bytes, Command]]:
    """Yield each key of a database with the RESTORE command that recreates it."""
    client.call("SELECT", db)
    for keys in client.scan("COUNT", 200):
        client.send(*((name, key) for key in keys for name in ("PEXPIRETIME", "DUMP")))
        for key in keys:
            expiry_ms = int(client.receive().checked().data)
            payload = client.receive().checked().data
            yield key, ("RESTORE", key, max(expiry_ms, 0), payload, "ABSTTL", "REPLACE")


def all_commands(contents: SnapshotContents) -> list[Command]:
    """Return the commands that load all of a snapshot's contents through one connection."""
    commands = [*contents.functions, *contents.definitions]
    for db, keys in contents.keys.items():
        commands += (("SELECT", db), *keys.values())
    return commands
