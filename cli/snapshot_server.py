"""A temporary server that holds one snapshot or AOF at a time, so that the tool can read it with commands."""

from __future__ import annotations

import re
import shutil
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, closing
from pathlib import Path

from shoal.cli.embedded.errors import Error, public_errors
from shoal.cli.embedded.snapshot_reader import SnapshotReader, wait_for_returned_pops
from shoal.cli.errors import CliError
from shoal.cli.file_checks import aof_files, is_aof
from shoal.cli.local.state import read_log
from shoal.cli.network.blocking import BlockingClient
from shoal.cli.network.client import Client, Credentials, connected

_DIRECTIVES = {"enable-debug-command": "local"}
_SKIPPED_DATA = r"RDB: skipping the data of the module type (.+)"
_TRUNCATED = r"Truncating the AOF (.+) at offset"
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
        self.omissions: list[str] = []
        """A sentence for each part of the file that was not loaded."""

    async def load(self, snapshot: Path) -> None:
        """Replace the server's data with that of a snapshot, and select database 0 on `link`."""
        await self.link.select(0)
        if snapshot == self._loaded:
            return
        if is_aof(snapshot):
            self._copy_aof(snapshot)
            command: tuple[str, ...] = ("DEBUG", "LOADAOF")
        else:
            self._reader.link_to(snapshot)
            command = ("DEBUG", "RELOAD", "NOSAVE")
        earlier_log = self._log()
        try:
            self.client.call(*command)
        except CliError as problem:
            lines = self._log().removeprefix(earlier_log).splitlines()
            raise CliError(f"cannot load {snapshot}", lines[-1:] or [str(problem)]) from problem
        wait_for_returned_pops(self.client)
        self._loaded = snapshot
        log = self._log().removeprefix(earlier_log)
        self.omissions = [
            *(
                f"{snapshot.name} loads without the module data {each}"
                for each in re.findall(_SKIPPED_DATA, log)
            ),
            *(f"{each} is cut short, so its last write is left out." for each in re.findall(_TRUNCATED, log)),
        ]

    def _copy_aof(self, aof: Path) -> None:
        """Give the server a copy of an AOF, because it truncates one that is cut short. Raises OSError."""
        folder = self._reader.process.node_dir / "appendonlydir"
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
        files = aof_files(aof)
        manifest = folder / "appendonly.aof.manifest"
        if files == (aof,):
            shutil.copyfile(aof, folder / "appendonly.aof")
            manifest.write_text("file appendonly.aof seq 1 type b\n")
            return
        for file in files:
            shutil.copyfile(file, folder / file.name)
        shutil.copyfile(aof, manifest)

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
