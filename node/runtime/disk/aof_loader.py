"""Loads the AOF: the base, then the increments in order.

The methods that return `Slices` are generators. Each `yield` gives the number of keys or commands just
loaded, and lets the caller serve clients. A `ReplayCursor` runs the commands of one file. Its `committed` is
the offset after the last complete command or transaction.
"""

from __future__ import annotations

from collections import deque
from pathlib import Path

from shoal.node.persistence.aof_manifest import ManifestEntry, ManifestError
from shoal.node.persistence.aof_reader import AofReader
from shoal.node.persistence.errors import AofError, RdbError
from shoal.node.persistence.rdb_format import SIGNATURES
from shoal.node.persistence.rdb_loader import RdbLoader
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError
from shoal.node.runtime.disk.aof_directory import AofDirectory
from shoal.node.runtime.disk.skipped_data import keep_if_skipped
from shoal.node.runtime.disk.slices import Slices, bytes_to_load
from shoal.node.runtime.process.log import Log
from shoal.node.server.replication.auxiliary_fields import parse_imports
from shoal.node.server.replication.replay_cursor import ReplayCursor
from shoal.node.server.server import Server
from shoal.node.server.writes.replay_failures import Cause

_TO_REPAIR = "make a backup of your AOF file, then use shoal check-aof --fix <filename.manifest>"
_TO_LOAD = (
    "Loading the rest would lose this write. Start with the directives and plug-ins of the server that wrote"
    " the file, or run BGREWRITEAOF on that server"
)


class LoadingFailed(Exception):  # noqa: N818
    """The files cannot be loaded. The message gives the location and a remedy."""


class AofLoader:
    """Loads the AOF into an empty keyspace."""

    def __init__(self, server: Server, directory: AofDirectory, log: Log) -> None:
        self._server = server
        self._directory = directory
        self._log = log
        self._path = Path()
        """The current file."""
        self._script_errors: list[CommandError] = []
        """The errors of a suspended script that has just ended."""
        self._failed = 0
        """The number of commands in the current file whose errors did not stop the load."""
        self._first_failure = ""
        """The place and the error of the first one, for the log."""

    def run(self) -> Slices[None]:
        """Load every file in the manifest. Raises LoadingFailed."""
        started = self._directory.disk.system.monotonic()
        directory = self._directory
        config = self._server.config
        try:
            directory.load()
            if directory.adopt_old_style():
                self._log.notice(
                    f"Successfully migrated an old-style AOF file ({config.appendfilename})"
                    f" into the AOF directory ({config.appenddirname})."
                )
            if directory.manifest.is_empty:
                return
            self._server.aof.current_size = directory.size()
        except ManifestError as error:
            raise LoadingFailed(
                f"FATAL AOF MANIFEST FILE ERROR: reading {directory.manifest_path}, at line {error.line}"
                f" '{error.text}': {error}"
            ) from None
        except OSError as error:
            raise LoadingFailed(
                f"Unable to obtain the AOF file {error.filename} length. stat: {error.strerror}"
            ) from None
        yield from self._load_files()
        seconds = self._directory.disk.system.monotonic() - started
        self._log.notice(f"DB loaded from append only file: {seconds:.3f} seconds")

    def _load_files(self) -> Slices[None]:
        """Load the files in order. Meanwhile clients get LOADING, and nothing is appended to the AOF."""
        manifest = self._directory.manifest
        server = self._server
        if manifest.base is not None:
            server.aof.base_size = self._directory.disk.size(self._directory.path(manifest.base.name))
        keyspace = server.keyspace
        # Forget where the previous dataset came from, and its replication offsets. The files have their own.
        server.replication.provenance.load({})
        server.replication.positions.loaded.load({})
        server.begin_loading(self._directory.size())
        recording = server.aof.is_recording
        server.aof.is_recording = False
        try:
            for file in manifest.files:
                yield from self._load(file, is_last=self._is_last_written(file))
        finally:
            server.aof.is_recording = recording
            server.end_loading()
        keyspace.changes = 0
        server.rdb.changes_saved = server.rdb.changes_synced = 0
        server.rdb.is_older_than_load = True  # no change is counted, yet the RDB file may lack this data
        server.rdb.keys_loaded = len(keyspace)

    def _is_last_written(self, file: ManifestEntry) -> bool:
        """Whether this file was the last to get writes, so that a crash may have cut it short.

        A rewrite lists a new increment before the old one is fsynced, so empty increments after an increment
        do not count.
        """
        directory = self._directory
        files = directory.manifest.files
        later = files[files.index(file) + 1 :]
        if file is directory.manifest.base:
            return not later
        return not any(directory.disk.size(directory.path(each.name)) for each in later)

    def _load(self, file: ManifestEntry, *, is_last: bool) -> Slices[None]:
        """Replay one file, truncate an incomplete end if that is allowed, and log the result."""
        started = self._directory.disk.system.monotonic()
        self._failed = 0
        self._first_failure = ""
        self._path = self._directory.path(file.name)
        cursor = ReplayCursor(self._server.context, self._server.replay, self._script_errors.extend)
        is_complete, size = yield from self._replay(file.name, cursor)
        if not is_complete:
            self._truncate(file.name, cursor.committed, size, is_last=is_last)
        if self._failed:
            self._log.warning(
                f"{self._failed} commands of {file.name} failed, the first {self._first_failure}"
            )
        if file is self._directory.manifest.base:
            # The base's commands recreate the recorded replication position, and are no writes after it.
            self._server.replication.positions.loaded.reset_tail()
        kind = "base" if file is self._directory.manifest.base else "incr"
        seconds = self._directory.disk.system.monotonic() - started
        self._log.notice(f"DB loaded from {kind} file {file.name}: {seconds:.3f} seconds")

    def _replay(self, name: str, cursor: ReplayCursor) -> Slices[tuple[bool, int]]:
        """Replay one file: RDB data, commands, or both in that order.

        Returns whether it ends after a whole command or transaction, and its size. Raises LoadingFailed.
        """
        path = self._directory.path(name)
        config = self._server.config
        keyspace = self._server.keyspace
        reader = AofReader()
        rdb = None  # a loader, while RDB data is being read
        size = 0
        try:
            with self._directory.disk.open_to_read(path) as file:
                while chunk := file.read(bytes_to_load(config)):
                    if not size and chunk.startswith(SIGNATURES):
                        self._log.notice("Reading RDB base file on AOF loading...")
                        # Expired keys stay for now, because later commands may extend their lives.
                        rdb = RdbLoader(keyspace, keep_expired=True, verify_checksum=config.rdbchecksum)
                    size += len(chunk)
                    self._server.rdb.count_loaded(len(chunk))
                    if rdb is not None:
                        yield rdb.feed(chunk)
                        if not rdb.reader.finished:
                            continue
                        keep_if_skipped(rdb, path, config, self._directory.disk, self._log)
                        self._server.context.records.load(rdb.auxiliary)
                        self._server.replication.positions.loaded.load(rdb.auxiliary)
                        self._server.replication.loaded_imports = parse_imports(rdb.auxiliary)
                        chunk = rdb.reader.surplus
                        rdb = None
                        reader = AofReader(size - len(chunk))
                        cursor.shift(reader.offset)
                    yield from self._run_all(cursor, reader.feed(chunk))
        except AofError as error:
            place = f"{path} at offset {error.offset} ({error})"
            raise LoadingFailed(
                f"Bad file format reading the append only file {place}: {_TO_REPAIR}"
            ) from None
        except RdbError as error:
            raise LoadingFailed(f"Error reading the RDB base file {path}: {error}") from None
        except OSError as error:
            raise LoadingFailed(f"Can't open the append log file {path} for reading: {error}") from None
        if rdb is not None:
            raise LoadingFailed(f"Error reading the RDB base file {path}: it is cut short after {size} bytes")
        if cursor.in_transaction:
            self._log.warning(f"Revert incomplete MULTI/EXEC transaction in AOF file {name}")
        return not (reader.unfinished_bytes or cursor.in_transaction), size

    def _run_all(self, cursor: ReplayCursor, commands: list[tuple[Arguments, int]]) -> Slices[None]:
        """Run commands, each given with its end offset. It yields while a script among them is suspended."""
        self._server.replication.positions.loaded.read(commands)  # finds the recorded replication offsets
        waiting = deque([argv for argv, _ in commands])
        while waiting:
            argv = waiting[0]
            start = cursor.committed
            # After the commands that run are removed, `commands[-1 - len(waiting)]` is the last of them.
            if (errors := cursor.run_compiled(waiting)) is None:  # no compiled handler takes `argv`
                waiting.popleft()
                errors = self._run(cursor, argv, commands[-1 - len(waiting)][1])
            else:
                cursor.shift(commands[-1 - len(waiting)][1] - cursor.position)  # annotations count too
            while self._server.gates.is_script_suspended:
                yield 0
            for error in errors or self._script_errors:
                self._count_or_refuse(error, argv, start)
            self._script_errors.clear()
        yield len(commands)

    def _run(self, cursor: ReplayCursor, argv: Arguments, end: int) -> list[CommandError]:
        """Run one command and return its errors. Raises LoadingFailed if it is unknown."""
        if not self._server.replay.knows(argv):
            name = argv[0][:64].decode("utf-8", "replace")
            place = f"{self._path} at offset {cursor.position}"
            raise LoadingFailed(f"Unknown command {name!r} reading the append only file {place}")
        return cursor.run(argv, end)

    def _count_or_refuse(self, error: CommandError, argv: Arguments, offset: int) -> None:
        """Count an error that any server would get from this file. Raises LoadingFailed for any other."""
        failure = self._server.replay.classify(error, argv)
        if failure.cause is Cause.UNSUPPORTED:
            raise LoadingFailed(
                f"Cannot apply the append only file {self._path} at offset {offset}: {failure}. {_TO_LOAD}."
            )
        self._failed += 1
        self._first_failure = self._first_failure or f"at offset {offset}: {failure}"

    def _truncate(self, name: str, valid_until: int, size: int, *, is_last: bool) -> None:
        """Remove an incomplete command or transaction from the end of the file, if a crash explains it.

        A crash can interrupt a write. That write was never acknowledged, or `appendfsync` allowed losing it.
        Only the last file with data can end this way. In any other, it is corruption.
        """
        path = self._directory.path(name)
        if not is_last:
            raise LoadingFailed(
                f"Fatal error: the truncated file is not the last file: {path} ends at {size},"
                f" its last whole command at {valid_until}"
            )
        if not self._server.config.aof_load_truncated:
            raise LoadingFailed(
                f"Unexpected end of file reading the append only file {path} at offset {valid_until}."
                f" You can: 1) {_TO_REPAIR[0].upper()}{_TO_REPAIR[1:]}. 2) Alternatively you can set the"
                " 'aof-load-truncated' configuration option to yes and restart the server."
            )
        self._log.warning(f"!!! Warning: short read while loading the AOF file {name}!!!")
        self._log.warning(f"!!! Truncating the AOF {name} at offset {valid_until} !!!")
        try:
            self._directory.disk.truncate(path, valid_until)
        except OSError as error:
            raise LoadingFailed(f"Error truncating the AOF file {path}: {error}") from None
        self._server.aof.current_size -= size - valid_until
        self._log.warning(f"AOF {name} loaded anyway because aof-load-truncated is enabled")
