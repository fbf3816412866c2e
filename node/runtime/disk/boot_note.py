"""Durable mode: a file that says that the AOF has every confirmed write, as long as the machine stays up.

How it arises: with `appendfsync everysec`, the AOF is written before a marker counts, but not fsynced. The
kernel keeps those bytes when the process is killed, and loses them only with the machine.
Why it matters: a node that may have lost writes is not complete, and its shard may wait for an absent node.
The rule: a complete node with a whole AOF notes the machine's boot id and a recent marker. It is complete
after a restart if the boot id is the same and its AOF reaches that marker. As soon as the AOF lacks a write,
the note is deleted, before anything more is acknowledged.

The note is not a part of nodes.conf, because deleting a file needs neither free space nor an fsync. So a full
or slow disk stops no confirmation. A note that survives a power failure has the wrong boot id.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from shoal.cluster.state.markers import Marker, parse_marker
from shoal.node.runtime.disk.aof_appender import CannotPersist
from shoal.node.runtime.disk.disk import Disk

if TYPE_CHECKING:
    from shoal.node.runtime.process.log import Log
    from shoal.node.server.server import Server

REFRESH_MS = 1000
"""How far the noted marker may trail the AOF. It exposes an AOF that was replaced by an older one."""


class BootNote:
    def __init__(self, server: Server, log: Log, disk: Disk, nodes_conf: Path) -> None:
        self._server, self._log, self._disk = server, log, disk
        self._path = nodes_conf.with_name(f"{nodes_conf.name}.boot")
        self._boot_id = disk.system.boot_id()
        self._exists = disk.exists(self._path)
        self._marker: Marker | None = None
        self._written_ms = 0

    def load(self) -> Marker | None:
        """At startup, after loading: the marker that the AOF must reach for this node to be complete."""
        with suppress(OSError, ValueError):
            boot_id, marker = self._disk.read(self._path).decode("ascii").split()
            if boot_id == self._boot_id and self._server.aof.has_all_writes:
                return parse_marker(marker)
        return None

    def check(self) -> None:
        """Delete the note if it has become wrong. Raises CannotPersist."""
        if self._exists and not self._server.aof.has_all_writes:
            self._delete()

    def end_turn(self) -> None:
        """`check`, and replace a missing note now. A kill before the next tick would leave us incomplete."""
        self.check()
        if not self._exists and self._server.durable is not None:
            self.tick()

    def tick(self) -> None:
        server, now_ms = self._server, self._server.keyspace.steady_ms
        state = server.cluster.machine.durable_state if server.cluster is not None else None
        if state is None or not (state.is_complete and server.aof.has_all_writes and self._boot_id):
            self._delete()
        elif state.marker is not None and state.marker != self._marker and self._may_write(now_ms):
            self._written_ms = now_ms
            with suppress(OSError):  # an older note stays true
                self._write(state.marker)

    def _may_write(self, now_ms: int) -> bool:
        """After a failed fsync, the kernel may drop what was written. Only a rewrite repairs that."""
        aof = self._server.aof
        awaits_rewrite = aof.rewrite_scheduled or aof.rewriting_since is not None or not aof.last_rewrite_ok
        return now_ms >= self._written_ms + REFRESH_MS and (self._exists or not awaits_rewrite)

    def _write(self, marker: Marker) -> None:
        self._disk.check_responsive()
        temporary = self._path.with_name(f"{self._path.name}.tmp")
        fd = self._disk.create(temporary)
        line = f"{self._boot_id} {marker}\n".encode()
        self._disk.write_and_rename(fd, temporary, self._path, [line], fsync=False)
        self._exists, self._marker = True, marker
        self._disk.close(fd)

    def _delete(self) -> None:
        if not self._exists:
            return
        try:
            self._disk.remove(self._path)
        except OSError as error:
            self._log.warning(f"Can't delete {self._path}, which vouches for the AOF: {error}. Exiting...")
            raise CannotPersist from error
        self._exists, self._marker, self._written_ms = False, None, 0
