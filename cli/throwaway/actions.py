"""The requests that the supervisor serves. Each action is a few calls of the Python API."""

from __future__ import annotations

import os
from contextlib import ExitStack, closing, suppress
from typing import Any

from shoal.cli.embedded.cluster import Cluster
from shoal.cli.embedded.cluster_nodes import ClusterNodes
from shoal.cli.embedded.errors import Error
from shoal.cli.embedded.faults import NeverFiredError, on_all_nodes
from shoal.cli.embedded.group import processes_of
from shoal.cli.embedded.health import find_problem
from shoal.cli.embedded.node import Node
from shoal.cli.embedded.process import NodeProcess
from shoal.cli.embedded.rules import Rule
from shoal.cli.embedded.server import Server
from shoal.cli.errors import CliError
from shoal.cli.exploring.emulation_report import REFUSALS, Refusal, with_call_sites
from shoal.cli.exploring.observation import observing
from shoal.cli.exploring.runs import Injection, Observation
from shoal.cli.exploring.saved_keys import SavedKeys
from shoal.cli.local.current_run import CALL_SITES_FILE, REFUSALS_LINK
from shoal.cli.network.addresses import LOCAL_HOST
from shoal.cli.throwaway.server import Throwaway


class Actions:
    """Performs each request on the control socket with the method `do_<action>`."""

    def __init__(self, server: Throwaway) -> None:
        self._server = server
        self._group = server.group
        self._faults: list[ExitStack] = []
        self._never_fired: list[str] = []
        self._recording = ExitStack()
        self._commands: list[tuple[str, ...]] | None = None
        self._observing = ExitStack()
        self._observation = Observation()
        self._emulating = ExitStack()
        self._refusals: Rule | None = None
        self._first_keys: SavedKeys | None = None
        self._never_fired_at_first: list[str] | None = None
        """Set once the command is run again. A rerun may end before the command's own faults fire."""

    def perform(self, action: str, arguments: dict[str, Any]) -> object:
        try:
            return getattr(self, f"do_{action}")(**arguments)
        except (Error, ValueError, OSError) as problem:
            raise CliError(str(problem)) from problem

    def finish(self) -> list[str]:
        """Kill the nodes. Returns all faults that never fired, also those whose error a script ignored."""
        for process in self._processes.values():
            process.kill()  # a busy node would delay the end of its rules
        with suppress(Error), self._emulating, self._recording, self._observing:
            self.do_clear_faults()
        return self._never_fired if self._never_fired_at_first is None else self._never_fired_at_first

    # --- exploring ---------------------------------------------------------------------------------

    def do_start_observing(self, injection: list[Any] | None) -> None:
        """Record the next run of the command, and inject its fault. Each run starts as the first has."""
        if self._first_keys is None:
            self._first_keys = SavedKeys()
        else:
            self._start_over(self._first_keys)
        block = observing(Injection(*injection) if injection else None)
        self._observation = self._observing.enter_context(block)

    def do_stop_observing(self) -> tuple[object, ...]:
        """Return the run's commands, and whether each remaining key has a TTL."""
        self._observing.close()
        return self._observation.commands, self._observation.has_ttl

    def _start_over(self, keys: SavedKeys) -> None:
        """Before a rerun of the command, undo all faults, and restore the keys of the first run."""
        with suppress(Error):
            self.do_clear_faults()
        if self._never_fired_at_first is None:
            self._never_fired_at_first = list(self._never_fired)
        self.do_reset()
        for process in self._processes.values():
            process.call("SCRIPT", "FLUSH")
        keys.restore()

    # --- emulation ---------------------------------------------------------------------------------

    def do_record_refusals(self) -> None:
        self._refusals = self._emulating.enter_context(closing(Rule(None, REFUSALS)))
        self._emulating.enter_context(on_all_nodes(self._refusals))
        (self._server.folder / CALL_SITES_FILE).touch()
        (self._server.folder / REFUSALS_LINK).symlink_to(self._refusals.path)

    def do_read_refusals(self) -> list[Refusal]:
        commands = self._refusals.read() if self._refusals else ()
        return with_call_sites(commands, self._server.folder / CALL_SITES_FILE)

    # --- commands and the clock --------------------------------------------------------------------

    def do_fault(self, **options: Any) -> None:
        block = ExitStack()
        block.enter_context(self._group.fault(**options))
        self._faults.append(block)

    def do_clear_faults(self) -> None:
        """End all faults of `shoal fault`. Raises Error if one has matched no command."""
        known = len(self._never_fired)
        while self._faults:
            try:
                self._faults.pop(0).close()
            except NeverFiredError as problem:
                self._never_fired.append(str(problem))
        if new := self._never_fired[known:]:
            raise Error("\n".join(new))

    def do_start_recording(self) -> None:
        self._recording.close()
        self._commands = self._recording.enter_context(self._group.record())

    def do_stop_recording(self) -> list[tuple[str, ...]]:
        commands = self._commands
        self._commands = None
        if commands is None:
            raise Error("nothing is being recorded; first run shoal record start")
        self._recording.close()
        return commands

    def do_advance(self, seconds: float) -> None:
        self._group.advance(seconds)

    def do_set_time(self, when: float, stopped: bool) -> None:
        self._group.set_time(when, stopped=stopped)

    def do_reset(self) -> None:
        """End all faults and any recording, and reset the server, for `shoal reset`."""
        self._commands = None
        with ExitStack() as steps:  # in reverse, and even if a fault never fired
            steps.callback(self._server.publish)
            steps.callback(self._group.reset)
            steps.callback(self._recording.close)
            self.do_clear_faults()

    # --- nodes -------------------------------------------------------------------------------------

    def do_on_node(self, verb: str, **target: Any) -> dict[str, object]:
        """Stop, kill, pause, resume or restart one node. Returns its address and its latest pid."""
        (node,) = self._find(verb, **target)
        process = self._processes[node]
        pid = node.pid
        if verb == "kill":
            process.require_running()
        try:
            if verb in ("stop", "restart"):
                process.prepare_for_crash()
                process.shut_down(process.node_dir)
            method = getattr(self._group, "kill" if verb == "stop" else verb)
            if isinstance(self._group, Server):
                method()
            else:
                method(node)
        finally:
            self._server.publish()
        return {"address": str(process), "pid": node.pid or pid}

    def do_partition(self, **target: Any) -> list[str]:
        cluster = self._cluster
        nodes = self._find("partition", **target)
        cluster.partition(nodes)
        return [str(self._processes[node]) for node in nodes]

    def do_heal(self) -> None:
        self._cluster.heal()

    def do_scale(self, primaries: int) -> list[str]:
        """Add shards, or remove the newest. Returns the addresses of all nodes."""
        cluster = self._group
        if not isinstance(cluster, Cluster):
            raise Error("only a cluster can have other shards; give shoal run --cluster or --plain")
        try:
            while self._server.primaries < primaries:
                cluster.add_shard()
            while self._server.primaries > primaries:
                cluster.remove_shard()
        finally:
            self._server.publish()
        return list(map(str, self._processes.values()))

    def do_find_problem(self) -> str:
        """Return why the server is not ok, or an empty string.

        The caller polls, because waiting here would block the request that ends the problem.
        """
        processes = list(self._processes.values())
        if isinstance(self._group, Server):
            return "" if processes[0].is_responsive else f"{processes[0]} is down or paused"
        return find_problem(processes)

    @property
    def _processes(self) -> dict[Node, NodeProcess]:
        return dict(zip(self._group.nodes, processes_of(self._group), strict=True))

    @property
    def _cluster(self) -> ClusterNodes:
        if isinstance(self._group, Server):
            raise Error("a standalone server has no other nodes; give shoal run --single-shard or --cluster")
        return self._group

    def _find(
        self, verb: str, addresses: list[tuple[str, int]], key: str | None, database: int | None
    ) -> list[Node]:
        """Return the named nodes. As outside a run, the URL of a database means its primary."""
        if not addresses:
            return [self._default(verb, key, self._server.database)]
        nodes = []
        for host, port in addresses:
            node = next((each for each in self._processes if port in (each.port, each.plain_port)), None)
            if host not in (LOCAL_HOST, "localhost") or not (node or port == self._server.url_port):
                raise Error(f"no node {host}:{port} in this run; give one of {self._ports}")
            if node is None or (database is not None and port != node.port):
                node = self._default(verb, None, self._server.database if database is None else database)
            nodes.append(node)
        return nodes

    def _default(self, verb: str, key: str | None, database: int) -> Node:
        """Choose the node that `verb` would bring back, or else the primary of the database or key."""
        if isinstance(self._group, Server):
            return self._group.nodes[0]
        out = [node for node, process in self._processes.items() if _is_undone_by(verb, process)]
        if len(out) > 1:
            raise Error(f"several nodes are out; give one of {', '.join(str(node.port) for node in out)}")
        if out:
            return out[0]
        if database:
            return self._group.primary_of_database(database)
        if key is None and self._server.primaries > 1:
            raise Error(f"there are several primaries; give --primary-of KEY, or one of {self._ports}")
        return self._group.primary_of(os.fsencode(key or ""))

    @property
    def _ports(self) -> str:
        return ", ".join(str(node.port) for node in self._processes)


def _is_undone_by(verb: str, process: NodeProcess) -> bool:
    """Whether the node has a fault that this command ends."""
    if verb == "resume":
        return process.is_paused
    return verb == "restart" and not process.is_responsive
