"""Advice for a user who probably means a server that `shoal up` has not started, such as that of Compose."""

from __future__ import annotations

from shoal.cli.local.current_run import run_folder
from shoal.cli.local.inventory import take_inventory
from shoal.cli.local.state import FIRST_PORT
from shoal.cli.local.target import TARGET, target_folder, target_seeds
from shoal.cli.network.addresses import LOCAL_HOST
from shoal.cli.supervisor.port_probe import is_bound

_COMPOSE_COMMANDS = {
    "down": "down",
    "logs": "logs",
    "stop": "stop SERVICE",
    "kill": "kill SERVICE",
    "pause": "pause SERVICE",
    "resume": "unpause SERVICE",
    "restart": "restart SERVICE",
}


def has_other_server(port: int) -> bool:
    """Whether something other than a node of `shoal up` listens on this port of the machine."""
    if run_folder() or not is_bound(port):
        return False
    return not any(server.cluster.process_of(port).is_alive() for server in take_inventory().servers)


def target_advice(port: int | None = None) -> list[str]:
    """Say how to name the server on `port`, for a command that has found none. Empty if there is none."""
    port = port or FIRST_PORT
    if target_folder() or target_seeds() or not has_other_server(port):
        return []
    return [f"To use the server on port {port}, run: export {TARGET}={LOCAL_HOST}:{port}"]


def container_advice(command: str, port: int | None) -> list[str]:
    """Name Compose's equivalent of a command for local nodes, if the nodes seem to be others."""
    is_elsewhere = target_seeds() or has_other_server(port or FIRST_PORT)
    if not is_elsewhere or command not in _COMPOSE_COMMANDS:
        return []
    return [f"For nodes in Compose, use: docker compose {_COMPOSE_COMMANDS[command]}"]
