"""Lets each run of a test start with the keys of its first run.

A flush would not do: a fixture of the module or an earlier test may have stored keys that the test needs.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress

from shoal.cli.embedded.errors import Error
from shoal.cli.embedded.process import REPLY_TIMEOUT, NodeProcess
from shoal.cli.errors import CliError
from shoal.cli.network.addresses import LOCAL_HOST, Address
from shoal.cli.network.blocking import BlockingClient, Command, Frame

_BATCH = 500

_Keys = dict[bytes, tuple[bytes, int]]
"""The DUMP and the PTTL of each key."""


class SavedKeys:
    """Those of all running nodes. If a node refuses, a run without a fault shows whether that matters."""

    def __init__(self) -> None:
        self._saved: dict[NodeProcess, dict[int, _Keys]] = {}
        for process in list(NodeProcess.instances):
            with suppress(Error, CliError):
                self._saved[process] = {number: _read(process, number) for number in _databases(process)}

    def restore(self) -> None:
        for process, saved in self._saved.items():
            with suppress(Error, CliError):
                for number in {*saved, *_databases(process)}:
                    _write(process, number, saved.get(number, {}))


def _databases(process: NodeProcess) -> list[int]:
    """Those that have keys, if this is a primary."""
    fields = process.info("INFO", "keyspace", "replication")
    if fields["role"] != "master":
        raise Error(f"{process} is a replica")
    return [int(name[2:]) for name in fields if name.startswith("db")]


def _read(process: NodeProcess, number: int) -> _Keys:
    with _connect(process, number) as client:
        keys = [key.data for key in client.call("KEYS", "*").items]
        lives = _call_all(client, [("PTTL", key) for key in keys])
        values = _call_all(client, [("DUMP", key) for key in keys])
    found = zip(keys, values, lives, strict=True)
    return {key: (value.data, int(life.data)) for key, value, life in found if value.data}


def _write(process: NodeProcess, number: int, keys: _Keys) -> None:
    with _connect(process, number) as client:
        commands: list[Command] = [
            ("DEL", key.data) for key in client.call("KEYS", "*").items if key.data not in keys
        ]
        for key, (value, life_ms) in keys.items():
            commands.append(("RESTORE", key, 0 if life_ms < 0 else max(life_ms, 1), value, "REPLACE"))
        _call_all(client, commands)


@contextmanager
def _connect(process: NodeProcess, number: int) -> Iterator[BlockingClient]:
    address = Address(LOCAL_HOST, process.plain_port) if number and process.plain_port else process.address
    with closing(BlockingClient(address, timeout=REPLY_TIMEOUT)) as client:
        process.declare_own(client.raw_socket())
        login = [("AUTH", process.password)] if process.password else []
        _call_all(client, [*login, ("SELECT", number)])
        yield client


def _call_all(client: BlockingClient, commands: Sequence[Command]) -> list[Frame]:
    replies: list[Frame] = []
    for start in range(0, len(commands), _BATCH):
        client.send(*(batch := commands[start : start + _BATCH]))
        replies += [client.receive().checked() for _ in batch]
    return replies
