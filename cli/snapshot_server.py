"""A temporary server that holds one snapshot at a time, so that the tool can read it with commands.

The Python API reads snapshots in embedded/snapshots.py instead: without trio, and with the clock stopped.
"""

from __future__ import annotations

import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from tempfile import TemporaryDirectory

from shoal.cli.embedded import Error, Server
from shoal.cli.embedded.snapshots import wait_for_returned_pops
from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cli.network.blocking import BlockingClient
from shoal.cli.network.client import Client, Credentials, connected

_CONFIG = {"save": "", "databases": "256", "enable-debug-command": "local"}
_SKIPPED_INDEXES = "skipping the data of the module type ft_index0"


class SnapshotServer:
    """A temporary server that loads snapshots.

    Starting a server costs more than loading a small file, so one server loads all files in turn.
    """

    def __init__(self, server: Server, file: Path, link: Client, client: BlockingClient) -> None:
        self._node = server.nodes[0]
        self._file = file
        self._loaded: Path | None = None
        self.link = link
        self.client = client
        """Unlike `link`, it limits neither the time of a call nor the size of payloads."""
        self.skipped_indexes = False
        """Whether the snapshot has search indexes in a format that Shoal cannot read."""

    async def load(self, snapshot: Path) -> None:
        """Replace the server's data with that of a snapshot, and select database 0 on `link`."""
        await self.link.select(0)
        if snapshot == self._loaded:
            return
        self._file.unlink(missing_ok=True)
        self._file.symlink_to(snapshot)
        earlier_log = self._node.log()
        try:
            self.client.call("DEBUG", "RELOAD", "NOSAVE")
        except CliError as problem:
            lines = self._node.log().removeprefix(earlier_log).splitlines()
            raise CliError(f"cannot load {snapshot}", lines[-1:] or [str(problem)]) from problem
        wait_for_returned_pops(self.client)
        self._loaded = snapshot
        self.skipped_indexes = _SKIPPED_INDEXES in self._node.log().removeprefix(earlier_log)


@asynccontextmanager
async def open_snapshot_server() -> AsyncIterator[SnapshotServer]:
    """Start an empty server, and stop it at the end of the block."""
    password = secrets.token_hex()  # other users of this machine must not read the snapshots
    try:
        with (
            TemporaryDirectory(prefix="shoal-") as folder,
            Server(directory=folder, password=password, config=_CONFIG) as server,
        ):
            address = Address(server.host, server.port)
            async with connected(address, Credentials(password=password)) as link:
                with closing(BlockingClient(address)) as client:
                    client.call("AUTH", password)
                    yield SnapshotServer(server, Path(folder, "dump.rdb"), link, client)
    except Error as problem:
        raise CliError("cannot run a server to read snapshots", str(problem).splitlines()[-1:]) from problem
