"""A Unix socket to the owner, in a folder that only this user can enter.

A connection carries one line of JSON each way. The format is private, and may change in any release.
"""

from __future__ import annotations

import json
import socket
from collections.abc import Callable
from contextlib import chdir, suppress
from pathlib import Path
from typing import Any

from shoal.cli.errors import CliError
from shoal.cli.local.current_run import ENDED, run_folder

_NAME = "door"
"""Used from within its folder, because the path of a socket can have only about 100 bytes."""
_PATIENCE_SECONDS = 10


def open_door(folder: Path) -> socket.socket:
    with chdir(folder):
        door = socket.socket(socket.AF_UNIX)
        door.bind(_NAME)
    door.listen()
    return door


def answer_one(door: socket.socket, perform: Callable[[str, dict[str, Any]], object]) -> None:
    # The caller may be killed or suspended at any point.
    with suppress(OSError, json.JSONDecodeError), door.accept()[0] as caller, caller.makefile("rb") as lines:
        caller.settimeout(_PATIENCE_SECONDS)
        try:
            reply = {"result": perform(*json.loads(lines.readline()))}
        except CliError as problem:
            reply = {"error": str(problem)}
        caller.sendall(encode(reply))


def ask(action: str, **arguments: object) -> Any:
    """Call a method of the run's `Actions`. Raises CliError."""
    if (folder := run_folder()) is None:
        raise CliError("this command works only inside shoal run, as in: shoal run -- npm test")
    with socket.socket(socket.AF_UNIX) as door, door.makefile("rb") as lines:
        try:
            with chdir(folder):
                door.connect(_NAME)
            door.sendall(encode([action, arguments]))
            return result_of(lines.readline(), ENDED)
        except (FileNotFoundError, ConnectionError):
            raise CliError(ENDED) from None


def encode(message: object) -> bytes:
    return json.dumps(message).encode() + b"\n"


def result_of(line: bytes, if_missing: str) -> Any:
    """Raises CliError if the owner has reported an error, or nothing."""
    reply = json.loads(line) if line.endswith(b"\n") else {"error": if_missing}
    if "error" in reply:
        first, *details = reply["error"].split("\n")
        raise CliError(first, details)
    return reply["result"]
