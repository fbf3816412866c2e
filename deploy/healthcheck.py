#!/usr/bin/env -S python3 -IS
"""Health check for containers. The exit status says whether a node replies or a cluster serves.

    shoal-health [HOST:PORT]                 0 if the node replies (default: the container's own)
    shoal-health --cluster HOST:PORT...      0 if one of these nodes reports cluster_state:ok

It runs every few seconds in every container, so it uses only the standard library and skips `site`. The
password comes from REDISCLI_AUTH. A node that asks for a password counts as alive.
"""

from __future__ import annotations

import os
import socket
import sys

DEFAULT_ADDRESS = "127.0.0.1:6379"
TIMEOUT_SECONDS = 2.0
LARGEST_REPLY = 1 << 20


def main(arguments: list[str]) -> int:
    if arguments[:1] == ["--cluster"]:
        return 0 if any(map(sees_whole_cluster, arguments[1:])) else 1
    return 0 if is_alive(*arguments or [own_address()]) else 1


def own_address(title_file: str = "/proc/1/cmdline") -> str:
    """The loopback address with the port in the server's process title, such as `shoal-server *:6380`."""
    try:
        with open(title_file, errors="replace") as file:
            program, address = file.read().partition("\0")[0].split()[:2]
        port = int(address.rpartition(":")[2])
    except (OSError, ValueError):
        return DEFAULT_ADDRESS
    return f"127.0.0.1:{port}" if program.endswith("shoal-server") else DEFAULT_ADDRESS


def is_alive(address: str) -> bool:
    """Whether the node replies to PING, even with NOAUTH."""
    reply = exchange(address, ["PING"])
    return b"+PONG" in reply or b"-NOAUTH" in reply


def sees_whole_cluster(address: str) -> bool:
    """Whether the node's cluster state is ok."""
    return b"cluster_state:ok" in exchange(address, ["CLUSTER", "INFO"])


def exchange(address: str, command: list[str]) -> bytes:
    """Send a command and read until the node disconnects. Returns no bytes if it is unreachable."""
    host, _, port = address.rpartition(":")
    password = os.environ.get("REDISCLI_AUTH")
    login = [["AUTH", password]] if password else []
    answer = b""
    try:
        with socket.create_connection((host.strip("[]"), int(port)), TIMEOUT_SECONDS) as node:
            node.sendall(b"".join(map(encode, [*login, command, ["QUIT"]])))
            while len(answer) < LARGEST_REPLY and (data := node.recv(65536)):
                answer += data
    except OSError:
        return b""
    return answer


def encode(arguments: list[str]) -> bytes:
    """A command as a RESP array of bulk strings."""
    bulks = [b"$%d\r\n%b\r\n" % (len(argument), argument) for argument in map(str.encode, arguments)]
    return b"*%d\r\n" % len(bulks) + b"".join(bulks)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
