"""A temporary server that holds a snapshot, so that the tool can read it with commands."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from shoal.cli.console.output import text_of
from shoal.cli.embedded import Error, Server
from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cli.network.blocking import BlockingClient
from shoal.cli.network.client import Client, Command
from shoal.cli.topology.info_fields import parse_info

_CONFIG = {"save": "", "databases": "256"}
_SKIPPED_INDEXES = "skipping the data of the module type ft_index0"


class Loaded(NamedTuple):
    address: Address
    client: BlockingClient
    """Unlike other clients, it does not limit the size of payloads."""
    skipped_indexes: bool
    """Whether the snapshot has search indexes in a format that Shoal cannot read."""


@contextmanager
def loaded(snapshot: Path, password: str) -> Iterator[Loaded]:
    with TemporaryDirectory(prefix="shoal-") as home:
        Path(home, "dump.rdb").symlink_to(snapshot)
        try:
            with Server(directory=home, password=password, config=_CONFIG) as server:
                address = Address(server.host, server.port)
                with closing(BlockingClient(address)) as client:
                    client.call("AUTH", password)
                    yield Loaded(address, client, _SKIPPED_INDEXES in server.nodes[0].log())
        except Error as problem:
            raise CliError(f"cannot load {snapshot}", str(problem).splitlines()[-1:]) from problem


async def read_formats(target: Client) -> Command:
    """Return the directives with which the temporary server's DUMP gives payloads that `target` reads.

    Servers differ in hash fields that expire, and in streams (see "Return to Redis or Valkey" in the manual).
    """
    (reply,) = await target.call_many([("INFO", "server")])
    info = parse_info(text_of(reply)) if isinstance(reply, bytes) else {}
    redis, valkey = (
        tuple(map(int, re.findall(r"\d{1,9}", info.get(f"{name}_version", ""))))
        for name in ("redis", "valkey")
    )
    return (
        *("rdb-field-expiry-format", "valkey" if valkey >= (9,) else "redis"),
        *("rdb-listpack-format", "minimal" if redis >= (8, 8) else "padded"),
    )
