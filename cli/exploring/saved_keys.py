"""Lets each run of a test start with the keys, functions and search indexes of its first run.

A flush would not do: a fixture of the module or an earlier test may have stored keys that the test needs.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from shoal.cli.embedded.errors import Error
from shoal.cli.embedded.process import NodeProcess
from shoal.cli.embedded.snapshots import definitions_of
from shoal.cli.network.blocking import Command, Frame

_Keys = dict[bytes, tuple[bytes, int]]
"""The DUMP and the PTTL of each key."""
_Definitions = dict[int, list[Command]]


class SavedKeys:
    """A copy of the data of all running nodes. If a node refuses, a clean run shows whether that matters."""

    def __init__(self) -> None:
        self._saved: dict[NodeProcess, dict[int, _Keys]] = {}
        self._functions: dict[NodeProcess, bytes] = {}
        self._definitions: dict[NodeProcess, _Definitions] = {}
        for process in list(NodeProcess.instances):
            with suppress(Error):
                self._saved[process] = {number: _read(process, number) for number in _databases(process)}
                self._functions[process] = process.call("FUNCTION", "DUMP").data
                self._definitions[process] = _read_definitions(process)

    def restore(self) -> None:
        """Put the data back. The keys come last, so that a new index has them at once."""
        for process, functions in self._functions.items():
            with suppress(Error):
                if process.call("FUNCTION", "DUMP").data != functions:
                    process.call("FUNCTION", "RESTORE", functions, "FLUSH")
        for process, definitions in self._definitions.items():
            with suppress(Error):
                _write_definitions(process, definitions)
        for process, saved in self._saved.items():
            with suppress(Error):
                for number in {*saved, *_databases(process)}:
                    _write(process, number, saved.get(number, {}))


def read_ttls() -> dict[str, bool]:
    """Return whether each key of the running nodes has a TTL."""
    has_ttl: dict[str, bool] = {}
    for process in list(NodeProcess.instances):
        with suppress(Error):
            for number, has_volatile_keys in _databases(process).items():
                keys = _names(process, number)
                volatile = _volatile(process, number, keys) if has_volatile_keys else set()
                has_ttl |= {key.decode("utf-8", "surrogateescape"): key in volatile for key in keys}
    return has_ttl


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


def _databases(process: NodeProcess) -> dict[int, bool]:
    """Map the databases that have keys to whether any has a TTL. Raises Error for a replica."""
    fields = process.info("INFO", "keyspace", "replication")
    if fields["role"] != "master":
        raise Error(f"{process} is a replica")
    return {
        int(name[2:]): ",expires=0," not in text for name, text in fields.items() if name.startswith("db")
    }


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
