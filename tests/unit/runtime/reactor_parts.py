"""A server and minimal collaborators for a reactor under test."""

from __future__ import annotations

import time
from random import Random
from types import SimpleNamespace

from shoal.node import builtin_commands
from shoal.node.server.config.config import Config
from shoal.node.server.server import Server

builtin_commands.load()
BUSY_TASKS = SimpleNamespace(idle_seconds=lambda: 0)


class NoEffects:
    """A node that has no effects to perform."""

    def perform_effects(self) -> None:
        return


def new_server(config: Config | None = None) -> Server:
    return Server(
        config or Config(),
        Random(1),
        time.perf_counter_ns,
        now_ms=time.time_ns() // 1_000_000,
        run_id="0" * 40,
    )
