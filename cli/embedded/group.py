"""What the public classes share: the life cycle, the address and the clock."""

from __future__ import annotations

import atexit
import os
import shutil
import tempfile
from abc import abstractmethod
from collections.abc import Callable
from contextlib import ExitStack, suppress
from datetime import datetime, timedelta
from pathlib import Path
from typing import Self

from shoal.cli.embedded.clock import Clock, real_seconds
from shoal.cli.embedded.directives import Config, check_names, render
from shoal.cli.embedded.errors import Error, public_errors
from shoal.cli.embedded.faults import CommandFaults, has_fault_rule
from shoal.cli.embedded.node import Node
from shoal.cli.embedded.process import NodeProcess
from shoal.cli.embedded.report import describe_nodes
from shoal.cli.embedded.snapshots import SnapshotContents, read_snapshot
from shoal.cli.embedded.threads import run_to_completion
from shoal.cli.embedded.tls import GroupTls, check_tls_names
from shoal.cli.local.state import LOG_FILE
from shoal.cli.network.addresses import LOCAL_HOST, Address
from shoal.cli.network.blocking import Command
from shoal.node.resp.inline import split_words
from shoal.support.systems import CAN_RUN_NODES, NEEDS_POSIX

PathName = str | os.PathLike[str]

_YEAR_3000 = 32_503_680_000
_MAX_AHEAD_SECONDS = 1000 * 365 * 86400
_DEFAULTS: Config = {"bind": LOCAL_HOST, "repl-diskless-sync-delay": 0}


class NodeGroup(CommandFaults):
    """Nodes that start and stop together."""

    def __init__(
        self,
        password: str | None,
        config: Config | None,
        snapshot: PathName | None,
        *,
        follow_clock: bool,
        tls: bool,
    ) -> None:
        check_names(config or {})
        if tls:
            check_tls_names(config or {})
        self._uses_tls = tls
        self._tls: GroupTls | None = None
        self._password = password or None
        self._directives = render(config or {})
        self._nodes: dict[NodeProcess, Node] = {}
        self._first_nodes: dict[NodeProcess, Node] = {}
        """The nodes at the start, to which a reset returns."""
        self._cleanup = ExitStack()
        self._snapshot = None if snapshot is None else Path(snapshot).absolute()
        self._contents: dict[Path, SnapshotContents] = {}
        self._follows_clock = follow_clock
        self._owner_pid = 0
        self._needs_rebuild = False

    def __repr__(self) -> str:
        return f"<shoal.{type(self).__name__} {', '.join(map(str, self._nodes)) or 'not running'}>"

    @property
    def nodes(self) -> tuple[Node, ...]:
        """All nodes, including those that are down, always in the same order."""
        return tuple(self._nodes[process] for process in self._processes)

    @property
    def host(self) -> str:
        """The loopback address."""
        return self._seed.host

    @property
    def port(self) -> int:
        """The TCP port: that of the first node that is up in a `Cluster`, or of a `SingleShard`'s primary."""
        return self._seed.port

    @property
    def url(self) -> str:
        """The address as a URL for any client library, with any password and certificates.

        With TLS, it begins with `rediss://`, and its query names the certificates for redis-py. Remove the
        query if another library refuses it, and give that library `cacert`.
        """
        return self._seed.url

    @property
    def password(self) -> str | None:
        """The password of the default user."""
        return self._password

    @property
    def cacert(self) -> str | None:
        """The path of the CA certificate that clients must trust, or None without TLS.

        Each `start` creates a new CA, and `stop` deletes its files. The nodes' certificate is valid for
        `127.0.0.1` and `localhost`. `config` cannot replace the certificates or the TLS ports.

        As with a managed Redis, clients need no certificate of their own. To require one, set
        `tls-auth-clients` to `yes` in `config`, and use client.crt and client.key from this file's folder.
        """
        tls = self._processes[0].tls
        return None if tls is None else tls.cacert

    def start(self) -> Self:
        """Start, and return when clients can connect. Raises `Error` with the end of the log on failure."""
        self._start(lambda: None)
        return self

    def _start(self, while_starting: Callable[[], None]) -> None:
        """Launch the nodes, run `while_starting`, and wait until they serve. A failure undoes everything."""
        if not CAN_RUN_NODES:
            raise Error(NEEDS_POSIX)
        if self._nodes:
            raise Error(f"{self} is already running")
        with public_errors(), ExitStack() as cleanup:
            root = Path(tempfile.mkdtemp(prefix="shoal-"))
            cleanup.callback(shutil.rmtree, root, ignore_errors=True)
            self._tls = GroupTls(root) if self._uses_tls else None
            self._nodes = {process: Node(process) for process in self._create(root, cleanup)}
            self._first_nodes = dict(self._nodes)
            cleanup.callback(self._nodes.clear)
            for process in self._nodes:
                cleanup.callback(process.kill)
            cleanup.callback(self._contents.clear)
            self._set_clock(Clock(self._follows_clock))
            NodeProcess.launch_all(self._processes)
            while_starting()
            self._read_snapshot()
            self._bring_up()
            self._fill()
            self._cleanup = cleanup.pop_all()
        self._owner_pid = os.getpid()
        self._needs_rebuild = False
        atexit.register(self.stop)

    def stop(self) -> None:
        """Stop all nodes and delete the temporary files. Does nothing if already stopped, or after a fork."""
        if self._nodes and self._owner_pid == os.getpid():
            atexit.unregister(self.stop)
            with self._cleanup:
                self._save()

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *exception: object) -> None:
        self.stop()

    async def __aenter__(self) -> Self:
        try:
            await run_to_completion(self.start)
        except Error:
            raise
        except BaseException:  # cancelled, but the nodes have started
            self.stop()
            raise
        return self

    async def __aexit__(self, *exception: object) -> None:
        await run_to_completion(self.stop)

    def advance(self, seconds: float | timedelta) -> None:
        """Move the nodes' clock forward, and delete the keys that expire.

        This affects expiry, TIME and stream ids, and the skipped time adds to OBJECT IDLETIME. Timeouts, such
        as that of BLPOP, take real time. Your program's clock stays as it is.
        """
        step = seconds.total_seconds() if isinstance(seconds, timedelta) else seconds
        clock = self._processes[0].clock
        if not 0 <= step <= _MAX_AHEAD_SECONDS - clock.ahead_ms / 1000:
            raise ValueError(f"cannot advance by {seconds!r}: the clock moves forward, by at most 1000 years")
        self._set_clock(clock._replace(ahead_ms=clock.ahead_ms + round(step * 1000)))

    def set_time(self, when: float | datetime, *, stopped: bool = False) -> None:
        """Set the nodes' clock to a datetime or a Unix time, also in the past.

        If the clock is `stopped`, only `advance` moves it. Your program's clock stays as it is.
        """
        seconds = when.timestamp() if isinstance(when, datetime) else when
        if not 0 <= seconds <= _YEAR_3000:
            raise ValueError(f"cannot set the time to {when!r}: it must be from 1970 to the year 3000")
        since = None if stopped else real_seconds()
        self._set_clock(Clock(self._follows_clock, round(seconds * 1e6) // 1000, since))

    def reset(self) -> None:
        """Delete all keys or return to the snapshot, set the clock back and undo all faults.

        This empties all databases, deletes what SAVE wrote, and ends a CLIENT PAUSE. After a fault on a node,
        it starts new processes at the same addresses, and a cluster gets its first shards back. Scripts,
        functions, users and settings last as long as their process.
        """
        self._read_snapshot()
        for process in self._first_nodes:
            process.setup = None
        with suppress(Error):  # a node that hangs is replaced below
            self._end_rules()
        if not self._has_faults:
            with suppress(Error):  # clients can break a node too, for example with REPLICAOF
                self._clear()
                return
        self._rebuild()
        self._clear()

    def _rebuild(self) -> None:
        """Replace all processes by new ones without files, at the addresses of the start."""
        self._needs_rebuild = True
        self._discard([process for process in self._processes if process not in self._first_nodes])
        self._nodes.clear()
        self._nodes.update(self._first_nodes)
        for process in self._processes:
            process.kill()
            process.clock = Clock(self._follows_clock)
            process.unreachable.clear()
            shutil.rmtree(process.node_dir, ignore_errors=True)
        NodeProcess.launch_all(self._processes)
        self._bring_up()

    def _discard(self, processes: list[NodeProcess]) -> None:
        """Kill these nodes, delete their files, and take them out of the group."""
        for process in processes:
            process.kill()
            process.rules = []
            shutil.rmtree(process.node_dir, ignore_errors=True)
            del self._nodes[process]

    def _clear(self) -> None:
        """Reset the data and the clock of the running nodes."""
        for process in self._processes:
            process.unpause_clients()
        self._flush()
        self._set_clock(Clock())  # or a following node would load the snapshot at the last faked time
        self._set_clock(Clock(self._follows_clock))
        # Without save rules, FLUSHALL leaves the file, and a restart would load it.
        if name := split_words(self._directives.get("dbfilename", "dump.rdb").encode())[0]:
            for process in self._processes:
                with suppress(FileNotFoundError):
                    os.unlink(f"{process.node_dir}/{os.fsdecode(name)}")
        self._fill()
        self._needs_rebuild = False

    def _read_snapshot(self) -> None:
        if self._snapshot is not None and self._snapshot not in self._contents:
            self._contents[self._snapshot] = read_snapshot(self._snapshot, self._directives)

    def _fill(self) -> None:
        """Load the snapshot, if any, as the last step of a start or a reset."""
        if self._snapshot is not None:
            try:
                self._load(self._contents[self._snapshot])
            except Error as problem:
                raise Error(f"cannot load {self._snapshot}: {problem}") from None
        for process in self._processes:
            process.is_manipulated = False

    def report(self) -> str:
        """Describe each node for a human: its state, its slow commands and the end of its log.

        The format may change.
        """
        return describe_nodes(self._processes)

    @property
    def _processes(self) -> list[NodeProcess]:
        if not self._nodes:
            raise Error(f"this {type(self).__name__} is not running; call start() or use a with statement")
        return list(self._nodes)

    @property
    def _seed(self) -> Node:
        return self._least_affected(self._processes)

    def _least_affected(self, processes: list[NodeProcess]) -> Node:
        """The first of the nodes that faults affect least."""
        best = min(processes, key=lambda process: (not process.is_responsive, len(process.unreachable)))
        return self._nodes[best]

    @property
    def _has_faults(self) -> bool:
        return self._needs_rebuild or not all(process.is_responsive for process in self._processes)

    def _set_clock(self, clock: Clock) -> None:
        for process in self._processes:
            if process.clock != clock:
                process.clock = clock
                process.apply()

    def _new_process(self, node_dir: Path, address: Address | str, defaults: Config) -> NodeProcess:
        """Configure a node with the directory `node_dir`, without starting it. The user's directives win."""
        listener = self._listener_directives(address)
        login = dict.fromkeys(("requirepass", "masterauth"), self._password) if self._password else {}
        own = render({**_DEFAULTS, **defaults, **listener, **login, "logfile": node_dir / LOG_FILE})
        process = NodeProcess(node_dir, address, self._password, own | self._directives)
        process.tls = self._tls
        return process

    def _listener_directives(self, address: Address | str) -> Config:
        if isinstance(address, str):
            return {"port": 0, "unixsocket": address}
        if self._tls is not None:
            return self._tls.directives(address.port)
        return {"port": address.port}

    @abstractmethod
    def _create(self, root: Path, cleanup: ExitStack) -> list[NodeProcess]:
        """Choose the address and the directives of each node."""

    @abstractmethod
    def _bring_up(self) -> None:
        """Return when the newly launched processes serve."""

    @abstractmethod
    def _flush(self) -> None:
        """Delete all keys."""

    @abstractmethod
    def _load(self, contents: SnapshotContents) -> None:
        """Fill the empty nodes, which have their first roles."""

    def _replay_setup(self, process: NodeProcess, command: Command) -> None:
        """Run one command of a node's `setup` after a reset."""
        with suppress(Error):  # for example, a replica gets its functions from its primary
            process.call(*command)

    def _save(self) -> None:
        """Save the data that must outlast the nodes."""


# The pytest plugin needs these. They are functions so that they stay out of the public API.


def start_while(group: NodeGroup, while_starting: Callable[[], None]) -> None:
    """Start the group, and do other work while its processes load."""
    group._start(while_starting)


def is_disturbed(group: NodeGroup) -> bool:
    """Whether the group has had a fault, or its clock was moved."""
    return group._has_faults or group._processes[0].clock.is_moved or has_fault_rule(group._processes[0])


def configure_for_test(group: NodeGroup, snapshot: Path | None, *, follow_clock: bool) -> bool:
    """Set a running group's snapshot and clock mode. Returns whether a reset must follow."""
    needs_reset = bool(snapshot or group._snapshot) or is_disturbed(group)
    group._snapshot = snapshot
    group._follows_clock = follow_clock
    if not needs_reset:
        group._set_clock(Clock(follow_clock))
    for process in group._processes:
        process.is_manipulated = False
    return needs_reset


def reset_between_tests(group: NodeGroup) -> None:
    """Reset, and keep scripts, functions, users and settings even if a fault has ended the processes."""
    if group._has_faults:
        for process in group._processes:
            process.prepare_for_crash()
    setups = {process: process.setup for process in group._first_nodes if process.setup}
    group.reset()
    for process, commands in setups.items():
        for command in commands:
            group._replay_setup(process, command)
    if setups:
        group.reset()  # a setting that refuses writes must not reach the next test


def processes_of(group: NodeGroup) -> list[NodeProcess]:
    return list(group._nodes)


def is_started(group: NodeGroup) -> bool:
    return bool(group._nodes)
