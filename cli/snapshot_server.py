"""A temporary server that holds one snapshot at a time, so that the tool can read it with commands."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, closing
from pathlib import Path

from shoal.cli.embedded.errors import Error, public_errors
from shoal.cli.embedded.snapshot_reader import SnapshotReader, wait_for_returned_pops
from shoal.cli.errors import CliError
from shoal.cli.local.state import read_log
from shoal.cli.network.blocking import BlockingClient
from shoal.cli.network.client import Client, Credentials, connected

_DIRECTIVES = {"enable-debug-command": "local"}
_SKIPPED_INDEXES = "skipping the data of the module type ft_index0"
_LEFT_OUT_LIBRARY = r"The library b'(\w+)' is left out: (.+)"


class SnapshotServer:
    """A temporary server that loads snapshots.

    Starting a server costs more than loading a small file, so one server loads all files in turn.
    """

    def __init__(self, reader: SnapshotReader, link: Client, client: BlockingClient) -> None:
        self._reader = reader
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
        self._reader.link_to(snapshot)
        earlier_log = self._log()
        try:
            self.client.call("DEBUG", "RELOAD", "NOSAVE")
        except CliError as problem:
            lines = self._log().removeprefix(earlier_log).splitlines()
            raise CliError(f"cannot load {snapshot}", lines[-1:] or [str(problem)]) from problem
        wait_for_returned_pops(self.client)
        self._loaded = snapshot
        self.skipped_indexes = _SKIPPED_INDEXES in self._log().removeprefix(earlier_log)

    def left_out_libraries(self) -> dict[str, str]:
        """Why each library has lost a clash of names in its snapshot. A FUNCTION LIST must come first."""
        return dict(re.findall(_LEFT_OUT_LIBRARY, self._log()))

    def _log(self) -> str:
        return read_log(self._reader.process.node_dir)


@asynccontextmanager
async def open_snapshot_server() -> AsyncIterator[SnapshotServer]:
    """Start an empty server, and stop it at the end of the block."""
    try:
        with ExitStack() as cleanup:
            with public_errors():
                reader = SnapshotReader(cleanup, _DIRECTIVES)
                reader.process.restart()
            async with connected(reader.address, Credentials(password=reader.password)) as link:
                with closing(BlockingClient(reader.address)) as client:
                    client.call("AUTH", reader.password)
                    yield SnapshotServer(reader, link, client)
    except Error as problem:
        raise CliError("cannot run a server to read snapshots", str(problem).splitlines()[-1:]) from problem
