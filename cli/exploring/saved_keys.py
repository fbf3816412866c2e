"""Lets each run of a test start with the keys, functions and search indexes of its first run.

A flush would not do: a fixture of the module or an earlier test may have stored keys that the test needs.
A session may run several servers, of which a test uses one. The others only get INFO, which leaves them idle.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple
from weakref import WeakKeyDictionary

from shoal.cli.embedded.errors import Error
from shoal.cli.embedded.process import NodeProcess
from shoal.cli.embedded.snapshots import definitions_of
from shoal.cli.network.blocking import Command, Frame

_Keys = dict[bytes, tuple[bytes, int]]
"""The DUMP and the PTTL of each key."""
_Definitions = dict[int, list[Command]]
_VERSION_FIELDS = ("rdb_changes_since_last_save", "rdb_saves", "rdb_last_save_time", "master_replid")


class _Status(NamedTuple):
    """What INFO says about a primary's data."""

    databases: dict[int, bool]
    """For each database that has keys, whether any has a TTL."""
    version: tuple[str, ...]
    """Changes with each write."""


class _Copy(NamedTuple):
    status: _Status
    keys: dict[int, _Keys]
    functions: bytes | None
    definitions: _Definitions | None

    def is_current(self, status: _Status) -> bool:
        """Whether the node still has exactly this data. A TTL runs down without any write."""
        return status == self.status and not any(status.databases.values())


_latest_copies: WeakKeyDictionary[NodeProcess, _Copy] = WeakKeyDictionary()


class SavedKeys:
    """A copy of the data of all running nodes. If a node refuses, a clean run shows whether that matters."""

    def __init__(self) -> None:
        self._copies: dict[NodeProcess, _Copy] = {}
        for process in list(NodeProcess.instances):
            with suppress(Error):
                status = _status(process)
                copy = _current_copy(process, status) or _copy(process, status)
                self._copies[process] = copy
                _latest_copies[process] = copy

    def restore(self) -> None:
        """Put the data back. The keys come last, so that a new index has them at once."""
        changed = {process: copy for process, copy in self._copies.items() if _has_changed(process, copy)}
        for process, copy in changed.items():
            with suppress(Error):
                if copy.functions is not None and process.call("FUNCTION", "DUMP").data != copy.functions:
                    process.call("FUNCTION", "RESTORE", copy.functions, "FLUSH")
        for process, copy in changed.items():
            with suppress(Error):
                if copy.definitions is not None:
                    _write_definitions(process, copy.definitions)
        for process, copy in changed.items():
            with suppress(Error):
                for number in {*copy.keys, *_status(process).databases}:
                    _write(process, number, copy.keys.get(number, {}))


def read_ttls() -> dict[str, bool]:
    """Return whether each key of the running nodes has a TTL."""
    has_ttl: dict[str, bool] = {}
    for process in list(NodeProcess.instances):
        with suppress(Error):
            status = _status(process)
            copy = _current_copy(process, status)
            for number, has_volatile_keys in status.databases.items():
                keys = list(copy.keys[number]) if copy else _names(process, number)
                volatile = _volatile(process, number, keys) if has_volatile_keys else set()
                has_ttl |= {key.decode("utf-8", "surrogateescape"): key in volatile for key in keys}
    return has_ttl


def _copy(process: NodeProcess, status: _Status) -> _Copy:
    keys = {number: _read(process, number) for number in status.databases}
    functions = None
    definitions = None
    with suppress(Error):
        functions = process.call("FUNCTION", "DUMP").data
        definitions = _read_definitions(process)
    return _Copy(status, keys, functions, definitions)


def _current_copy(process: NodeProcess, status: _Status) -> _Copy | None:
    copy = _latest_copies.get(process)
    return copy if copy is not None and copy.is_current(status) else None


def _has_changed(process: NodeProcess, copy: _Copy) -> bool:
    """Whether a node's data may differ from the copy. One that is down or a replica cannot take it."""
    try:
        return not copy.is_current(_status(process))
    except Error:
        return False


def _volatile(process: NodeProcess, number: int, keys: list[bytes]) -> set[bytes]:
    replies = _call(process, number, [("PTTL", key) for key in keys])
    return {key for key, reply in zip(keys, replies, strict=True) if int(reply.data) != -1}


def _read_definitions(process: NodeProcess) -> _Definitions:
    def call(number: int, *command: bytes | str) -> Frame:
        return _call(process, number, [command])[0] if number else process.call(*command)

    numbers = 0, *(each.integer for each in process.call("FT._DATABASES").items)
    return {number: list(definitions_of(number, partial(call, number))) for number in numbers}


def _write_definitions(process: NodeProcess, saved: _Definitions) -> None:
    present = _read_definitions(process)
    for number in {*saved, *present}:
        found = present.get(number, [])
        wanted = saved.get(number, [])
        if set(found) != set(wanted):
            indexes = [("FT.DROPINDEX", each[1]) for each in found if each[0] == "FT._RESTORE"]
            words = [("FT.DICTDEL", *each[1:]) for each in found if each[0] == "FT.DICTADD"]
            _call(process, number, [*indexes, *words, *wanted])


def _status(process: NodeProcess) -> _Status:
    """Query a primary. Raises Error for a replica."""
    fields = process.info("INFO", "keyspace", "replication", "persistence")
    if fields["role"] != "master":
        raise Error(f"{process} is a replica")
    lines = {name: text for name, text in fields.items() if name.startswith("db")}
    databases = {int(name[2:]): ",expires=0," not in text for name, text in lines.items()}
    version = (str(process.pid), *(fields[name] for name in _VERSION_FIELDS), *lines.values())
    return _Status(databases, version)


def _read(process: NodeProcess, number: int) -> _Keys:
    keys = _names(process, number)
    replies = _call(process, number, [(name, key) for key in keys for name in ("PTTL", "DUMP")])
    found = zip(keys, replies[::2], replies[1::2], strict=True)
    return {key: (value.data, int(life.data)) for key, life, value in found if value.data}


def _write(process: NodeProcess, number: int, keys: _Keys) -> None:
    commands: list[Command] = [("DEL", key) for key in _names(process, number) if key not in keys]
    for key, (value, life_ms) in keys.items():
        commands.append(("RESTORE", key, 0 if life_ms < 0 else max(life_ms, 1), value, "REPLACE"))
    _call(process, number, commands)


def _names(process: NodeProcess, number: int) -> list[bytes]:
    reply = _call(process, number, [("KEYS", "*")])[0] if number else process.call("KEYS", "*")
    return [key.data for key in reply.items]


def _call(process: NodeProcess, number: int, commands: Sequence[Command]) -> list[Frame]:
    selected = [("SELECT", number), *commands]
    if number and process.plain_port:
        return process.call_many(selected, plain=True)[1:]
    return process.call_pipelined([*selected, ("SELECT", 0)])[1:-1]
