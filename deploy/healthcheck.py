#!/opt/shoal/bin/python3 -IS
"""Health check for containers. The exit status says whether a node replies or a cluster serves.

    shoal-health [HOST:PORT]                 0 if the node replies (default: the container's own nodes)
    shoal-health --cluster HOST:PORT...      0 if the cluster serves, and its running replicas can take over
    shoal-health --ready HOST:METRICS-PORT   0 if the node's /ready probe succeeds
    shoal-health --every SECONDS ...         any of these, but at this pace once it has passed

It runs often and in every container, so it uses only the standard library and skips `site`. The password
comes from REDISCLI_AUTH. A node that asks for a password counts as alive.
"""

from __future__ import annotations

import os
import socket
import sys
import time
from contextlib import suppress

DEFAULT_ADDRESS = "127.0.0.1:6379"
TIMEOUT_SECONDS = 2.0
LARGEST_REPLY = 1 << 20
PASSED_MARKER = "/dev/shm/shoal-health-passed"
"""Exists between a paced check that has passed and the next one. A container starts without it."""
RETRY_SECONDS = 5.0
RETRY_PAUSE_SECONDS = 0.25


def main(arguments: list[str]) -> int:
    if arguments[:1] == ["--every"]:
        return check_paced(float(arguments[1]), arguments[2:])
    return check(arguments)


def check_paced(seconds: float, arguments: list[str]) -> int:
    """Run a check that is rare while it passes, and frequent otherwise.

    The engine needs more CPU time to start a check than the check itself does, so a short interval is costly.
    With a long one, `up --wait` is slow, and fails for a container that is still marked unhealthy after an
    outage. `start_interval` solves only a part of that, and engines before Docker 25 refuse it.
    So the interval is short, and a check that follows a successful one sleeps first. A failing check retries
    for a few seconds, so that the engine learns of a recovery at once.
    """
    with suppress(OSError):
        os.remove(PASSED_MARKER)
        time.sleep(seconds)
    deadline = time.monotonic() + RETRY_SECONDS
    while check(arguments) != 0:
        if time.monotonic() >= deadline:
            return 1
        time.sleep(RETRY_PAUSE_SECONDS)
    with suppress(OSError), open(PASSED_MARKER, "w"):
        pass
    return 0


def check(arguments: list[str]) -> int:
    if arguments[:1] == ["--cluster"]:
        return 0 if is_ready(arguments[1:]) else 1
    if arguments[:1] == ["--ready"]:
        return 0 if passes_probe(*arguments[1:]) else 1
    if arguments:
        return 0 if is_alive(*arguments) else 1
    return 0 if are_healthy(own_addresses()) else 1


def own_addresses(processes: str = "/proc") -> list[str]:
    """Return the address of the container's server, or those of all nodes that `shoal up` has started."""
    if address := address_in_title(f"{processes}/1/cmdline"):
        return [address]
    title_files = [f"{processes}/{name}/cmdline" for name in os.listdir(processes) if name.isdigit()]
    addresses = sorted({address for address in map(address_in_title, title_files) if address})
    if not addresses or DEFAULT_ADDRESS in addresses:  # any others may be temporary ones of `shoal restore`
        return [DEFAULT_ADDRESS]
    return addresses


def address_in_title(title_file: str) -> str | None:
    """Return the loopback address with the port in a process title, such as `shoal-server *:6380`."""
    try:
        with open(title_file, errors="replace") as file:
            program, address = file.read().partition("\0")[0].split()[:2]
        port = int(address.rpartition(":")[2])
    except (OSError, ValueError):
        return None
    return f"127.0.0.1:{port}" if program.endswith("shoal-server") else None


def are_healthy(addresses: list[str]) -> bool:
    """Whether all nodes reply. Several nodes are a whole cluster, so they must also serve."""
    if not all(map(is_alive, addresses)):
        return False
    if len(addresses) == 1:
        return True
    return all(b"cluster_state:fail" not in exchange(address, ["CLUSTER", "INFO"]) for address in addresses)


def is_alive(address: str) -> bool:
    """Whether the node replies to PING, even with NOAUTH."""
    reply = exchange(address, ["PING"])
    return b"+PONG" in reply or b"-NOAUTH" in reply


def is_ready(addresses: list[str]) -> bool:
    """Whether a node's cluster state is ok, and each replica has its copy and is listed by all such nodes.

    Nodes that are down do not count, so the cluster is healthy again after a failover.
    """
    from concurrent.futures import ThreadPoolExecutor  # imported late, to keep a node's own check fast

    commands = (["CLUSTER", "INFO"], ["CLUSTER", "SLOTS"], ["INFO", "replication"], ["CLUSTER", "MYID"])
    with ThreadPoolExecutor(len(addresses) or 1) as pool:  # silent nodes must not add up to a timeout
        replies = list(pool.map(lambda address: exchange(address, *commands), addresses))
    serving = [reply for reply in replies if b"cluster_state:ok" in reply]
    replicas = [reply for reply in replies if b"role:slave" in reply]
    if not serving or not all(b"master_link_status:up" in reply for reply in replicas):
        return False
    ids = [reply.rpartition(b"$40\r\n")[2][:40] for reply in replicas]
    return all(node_id in reply.partition(b"# Replication")[0] for node_id in ids for reply in serving)


def passes_probe(address: str) -> bool:
    """Stricter than the cluster state, which may be ok before a restarted node has met any other."""
    reply = send(address, b"GET /ready HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
    return reply.split()[1:2] == [b"200"]


def exchange(address: str, *commands: list[str]) -> bytes:
    """Log in, send commands and return all replies."""
    password = os.environ.get("REDISCLI_AUTH", "")
    login = [["AUTH", password]] if password.strip() else []
    return send(address, b"".join(map(encode, [*login, *commands, ["QUIT"]])))


def send(address: str, request: bytes) -> bytes:
    """Send a request and read until the node disconnects. Returns no bytes if it is unreachable."""
    host, _, port = address.rpartition(":")
    answer = b""
    try:
        with socket.create_connection((host.strip("[]"), int(port)), TIMEOUT_SECONDS) as node:
            node.sendall(request)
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
