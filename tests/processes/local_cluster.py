"""Runs `shoal up` and lets a test kill and restart its nodes."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.ports import HOST, free_ports
from tests.processes.nodes import DEADLINE_SECONDS, check_dataset

CLI = (sys.executable, "-m", "shoal.cli.main")


def shoal(*arguments: object, seconds: float = DEADLINE_SECONDS) -> subprocess.CompletedProcess[str]:
    """Run a `shoal` command and wait for it to exit."""
    command = [*CLI, *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=seconds, check=False)


@dataclass
class LocalCluster:
    """A running `shoal up`."""

    process: subprocess.Popen[str]
    document: dict[str, Any]
    restarted: dict[int, subprocess.Popen[bytes]] = field(default_factory=dict)

    @property
    def ports(self) -> list[int]:
        return [int(node["address"].rpartition(":")[2]) for node in self.document["nodes"]]

    @property
    def addresses(self) -> list[tuple[str, int]]:
        return [(HOST, port) for port in self.ports]

    def node_id(self, port: int) -> str:
        return str(self.document["nodes"][self.ports.index(port)]["id"])

    def directory(self, port: int) -> Path:
        return Path(self.document["directory"]) / str(port)

    def kill(self, port: int) -> tuple[list[str], str]:
        """Kill one node and return its command line and working directory.

        Requires `--set-proc-title no`, because a title overwrites the command line.
        """
        pid = self.document["nodes"][self.ports.index(port)]["pid"]
        args = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")[:-1]
        folder = str(Path(f"/proc/{pid}/cwd").readlink())
        os.kill(pid, signal.SIGKILL)
        return [word.decode() for word in args], folder

    def start_again(self, port: int, command: list[str], folder: str) -> None:
        """Restart a node with the values that `kill` returned."""
        self.restarted[port] = subprocess.Popen(command, cwd=folder, stdin=subprocess.DEVNULL)

    def interrupt(self) -> int:
        """Send Ctrl-C, wait for all nodes to exit and return the exit status of `shoal up`."""
        for child in self.restarted.values():
            child.terminate()
            child.wait(DEADLINE_SECONDS)
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(DEADLINE_SECONDS)

    def check_datasets(self) -> None:
        """Fail if any node's dataset is corrupt."""
        for node, port in zip(self.document["nodes"], self.ports, strict=True):
            again = self.restarted.get(port)
            check_dataset(port, node["pid"] if again is None else again.pid)

    def end(self) -> None:
        """Leave no process behind."""
        for child in self.restarted.values():
            child.kill()
            child.wait(DEADLINE_SECONDS)
        if self.process.poll() is None:
            self.process.terminate()
            with suppress(subprocess.TimeoutExpired):
                self.process.wait(DEADLINE_SECONDS)
            self.process.kill()
        self.process.communicate(timeout=DEADLINE_SECONDS)


@contextmanager
def local_cluster(directory: Path, *options: object, port: int | None = None) -> Iterator[LocalCluster]:
    """Run `shoal up` for the duration of the block. `port` is the first node's port."""
    first = port or free_ports(6)[0]
    command = [*CLI, "up", "--json", "--port", str(first), "--dir", str(directory)]
    process = subprocess.Popen(
        [*command, *map(str, options)], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )
    try:
        cluster = LocalCluster(process, _read_document(process))
    except BaseException:
        process.terminate()
        process.communicate(timeout=DEADLINE_SECONDS)
        raise
    try:
        yield cluster
        cluster.check_datasets()
    finally:
        cluster.end()


def _read_document(process: subprocess.Popen[str]) -> dict[str, Any]:
    """Read the JSON document that `shoal up` prints when the cluster is ready."""
    assert process.stdout is not None
    text = ""
    for line in process.stdout:
        text += line
        if line == "}\n":
            found: dict[str, Any] = json.loads(text)
            assert found["ok"], text
            return found
    assert process.stderr is not None
    raise AssertionError(f"shoal up ended with {process.wait()}: {text} {process.stderr.read()}")
