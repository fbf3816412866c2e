"""The control socket of a supervisor: a Unix socket in a folder that only this user can enter.

A connection carries one line of JSON each way. The format is private, and may change in any release.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Mapping
from contextlib import chdir, suppress
from json import JSONDecodeError, dumps, loads  # by name, because a test may mock those in `json`
from pathlib import Path
from typing import Any

from shoal.cli.errors import CliError

_NAME = "control.sock"
"""Used as a relative path, because the path of a socket can have only about 100 bytes."""
_CLIENT_TIMEOUT = 10


def listen(folder: Path) -> socket.socket:
    """Create the control socket in `folder`."""
    with chdir(folder):
        listener = socket.socket(socket.AF_UNIX)
        listener.bind(_NAME)
    listener.listen()
    return listener


def serve_request(listener: socket.socket, perform: Callable[[str, dict[str, Any]], object]) -> None:
    """Accept one client, and reply with the result of `perform`, or with its CliError."""
    with suppress(OSError, JSONDecodeError):  # the client may be killed or suspended at any point
        client, _ = listener.accept()
        with client, client.makefile("rb") as lines:
            client.settimeout(_CLIENT_TIMEOUT)
            action, arguments = loads(lines.readline())
            try:
                reply = {"result": perform(action, arguments)}
            except CliError as problem:
                reply = {"error": str(problem)}
            client.sendall(encode(reply))


def call(folder: Path, action: str, arguments: Mapping[str, object], *, if_gone: str) -> Any:
    """Send a request to the supervisor of `folder`, and return the result. Raises as `decode_reply` does."""
    with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as lines:
        try:
            with chdir(folder):
                connection.connect(_NAME)
            connection.sendall(encode([action, arguments]))
            return decode_reply(lines.readline(), if_gone)
        except (FileNotFoundError, ConnectionError):
            raise CliError(if_gone) from None


def encode(message: object) -> bytes:
    """Encode a message as one line of JSON."""
    return dumps(message).encode() + b"\n"


def decode_reply(line: bytes, if_gone: str) -> Any:
    """Return the result in a reply. Raises CliError with its error, or with `if_gone` if it is incomplete."""
    reply = loads(line) if line.endswith(b"\n") else {"error": if_gone}
    if "error" in reply:
        first, *details = reply["error"].split("\n")
        raise CliError(first, details)
    return reply["result"]
