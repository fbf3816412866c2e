"""Take the snapshots of all primaries at one moment.

How it arises: each snapshot begins at its own time. A client may write to a shard whose snapshot has begun,
and then to one whose snapshot has not.
Why it matters: the backup would have the second write without the first, a state that never existed.
The rule: at one instant, writes are paused on all primaries. Each stays paused until its snapshot has begun.

The pause is a short lease, which is renewed as needed and then runs out. So a tool that is killed leaves no
pause behind. CLIENT UNPAUSE is never sent, because it would also end the pause of an operator or of another
backup. If a lease runs out too early, the snapshots are discarded, and the next try has a longer one.
They are also discarded if a node's statistics show that another client has sent CLIENT UNPAUSE.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NoReturn

import trio

from shoal.cli.console.output import Printer, text_of
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client, Credentials, connected, open_links
from shoal.cli.network.snapshot_download import (
    negotiate,
    receive_beginning,
    receive_chunks,
    request_snapshot,
    write_snapshot,
)
from shoal.cli.tasks import first_of, for_each
from shoal.cli.topology.discovery import expect_text
from shoal.cli.topology.info_fields import parse_info

_LEASES = (0.1, 0.5, 2.0)
"""The seconds of one CLIENT PAUSE, for each try."""
_TRUSTED_SHARE = 0.9
"""A server may count the lease from the start of its turn, before the command arrived."""
_RENEWAL_SECONDS = 3.0
"""How long a pause is renewed for a snapshot that does not begin."""
_DEFAULT_DELAY = 5
_EARLY_SECONDS = 1.1
"""Redis counts `repl-diskless-sync-delay` in whole seconds of its clock, so it may end a second early."""
_BUSY_SECONDS = 300.0
_POLL_SECONDS = 0.1


class MomentMissedError(CliError):
    """The snapshots would not show one moment."""


class _RefusedError(MomentMissedError):
    """Another try would fail in the same way."""


class _TooEarlyError(MomentMissedError):
    """A snapshot began before the pause."""


async def save_one_moment(
    paths: Mapping[Address, Path], credentials: Credentials, printer: Printer
) -> list[int]:
    """Write each primary's snapshot to its path, and return the sizes. Raises MomentMissedError."""
    assumed_delay = _DEFAULT_DELAY  # for a node that refuses CONFIG GET
    for lease in _LEASES:
        async with (
            open_links(list(paths), credentials) as controls,
            open_links(list(paths), credentials) as links,
        ):
            sources = [_Source(controls[address], links[address], credentials, lease) for address in paths]
            try:
                await _begin(sources, printer, assumed_delay=assumed_delay)
            except MomentMissedError as problem:
                if isinstance(problem, _RefusedError) or lease == _LEASES[-1]:
                    raise
                if isinstance(problem, _TooEarlyError):
                    assumed_delay = 0
                printer.step(f"Starting again: {problem}")
            else:
                return await for_each(
                    sources, lambda each: each.save(paths[each.address]), at_most=len(paths)
                )
    raise AssertionError("the last try returns or raises")


async def _begin(sources: Sequence[_Source], printer: Printer, *, assumed_delay: int) -> None:
    """Pause writes on all primaries, and hold each pause until that primary's snapshot has begun."""
    try:
        await for_each(sources, lambda source: source.prepare(assumed_delay))
        await _wait_until_idle(sources, printer)
        await for_each(sources, _Source.note_unpauses)
        pause_at = trio.current_time() + max(source.head_start for source in sources)
        await for_each(sources, lambda source: source.pause(pause_at), at_most=len(sources))
        for source in sources:
            source.check_paused()
        await for_each(sources, _Source.hold_until_begun, at_most=len(sources))
        await for_each(sources, _Source.check_not_unpaused)
    except ReplyError as error:
        raise _RefusedError(f"{error} (the user needs CLIENT PAUSE, PSYNC and INFO)") from error


async def _wait_until_idle(sources: Sequence[_Source], printer: Printer) -> None:
    """Wait until no primary is saving or rewriting its AOF.

    A snapshot may have to wait for one that is running. Writes must not be paused meanwhile.
    """
    deadline = trio.current_time() + _BUSY_SECONDS
    is_announced = False
    while any(busy := await for_each(sources, _Source.is_busy)):
        address = sources[busy.index(True)].address
        if trio.current_time() > deadline:
            raise _RefusedError(f"{address} kept saving or rewriting its AOF for {_BUSY_SECONDS:g} seconds")
        if not is_announced:
            printer.step(f"Waiting for {address} to finish a snapshot or an AOF rewrite...")
            is_announced = True
        await trio.sleep(_POLL_SECONDS)


async def _read_unpauses(node: Client) -> str:
    info = parse_info(expect_text(await node.call("INFO", "commandstats")))
    return info.get("cmdstat_client|unpause", "")


class _Source:
    """One primary. `control` pauses it, and `link` receives its snapshot."""

    def __init__(self, control: Client, link: Client, credentials: Credentials, lease: float) -> None:
        self.address = link.address
        self._control = control
        self._link = link
        self._lease = lease
        self._credentials = credentials
        self.head_start = 0.0
        """The seconds by which the request precedes the pause, so that its delay passes while writes run."""
        self._needs_idle = True
        self._paused_until = 0.0
        self._paused_info: Mapping[str, str] = {}
        self._unpauses = ""
        self._received = b""

    async def prepare(self, assumed_delay: int) -> None:
        """Negotiate the download, and work out how early to request it, given the server's sync delay."""
        skips_delay = await negotiate(self._link)
        is_diskless = await self._directive("repl-diskless-sync") != b"no"
        self._needs_idle = not (skips_delay and is_diskless)
        if is_diskless and not skips_delay:
            delay = await self._directive("repl-diskless-sync-delay")
            margin = _EARLY_SECONDS + (self._lease - _LEASES[0]) / 4  # the pause of an earlier try came late
            self.head_start = max((int(delay) if delay.isdigit() else assumed_delay) - margin, 0)
        if self.head_start:  # its pause is long anyway, and each renewal of a short lease could come too late
            self._lease = max(self._lease, _LEASES[1])

    async def _directive(self, name: str) -> bytes:
        match await self._control.call_many([("CONFIG", "GET", name)]):
            case [[_, bytes() as value]]:
                return value
        return b""

    async def is_busy(self) -> bool:
        """Whether a running BGSAVE or AOF rewrite would delay this primary's snapshot."""
        await self._link.call_many([("PING",)])  # or the server's `timeout` could close it
        info = parse_info(expect_text(await self._control.call("INFO", "persistence")))
        running = (info.get("rdb_bgsave_in_progress"), info.get("aof_rewrite_in_progress"))
        return self._needs_idle and "1" in running

    async def note_unpauses(self) -> None:
        """Remember the statistics of CLIENT UNPAUSE, for `check_not_unpaused`."""
        self._unpauses = await _read_unpauses(self._control)

    async def check_not_unpaused(self) -> None:
        """Raise MomentMissedError if another client has ended our pause.

        This needs a new connection, because `control` may have been cancelled during a renewal.
        """
        async with connected(self.address, self._credentials) as node:
            if await _read_unpauses(node) != self._unpauses:
                raise MomentMissedError(f"another client sent CLIENT UNPAUSE to {self.address}")

    async def pause(self, at: float) -> None:
        """Pause writes at the time `at`. If the server delays its snapshot, request that beforehand."""
        if self.head_start:
            await trio.sleep_until(at - self.head_start)
            await request_snapshot(self._link)
        await trio.sleep_until(at)
        self._paused_until = await self._take_lease()

    async def _take_lease(self) -> float:
        """Send CLIENT PAUSE WRITE, and return the time until which writes are certainly paused."""
        sent = trio.current_time()
        commands = [("CLIENT", "PAUSE", round(self._lease * 1000), "WRITE"), ("INFO", "replication")]
        match await self._control.call_many(commands):
            case [b"OK", bytes() as info]:
                self._paused_info = self._paused_info or parse_info(text_of(info))
            case [b"OK", refusal] | [refusal, _]:
                raise ReplyError(f"{self.address} did not pause: {refusal!s:.200}")
        return sent + self._lease * _TRUSTED_SHARE

    def check_paused(self) -> None:
        if trio.current_time() >= self._paused_until:
            raise MomentMissedError(f"the pause of {self.address} ran out before its snapshot began")

    async def hold_until_begun(self) -> None:
        """Renew the write pause until the snapshot begins, and verify that it began within the pause."""
        if not self.head_start:
            await request_snapshot(self._link)
        beginning = await first_of(lambda: receive_beginning(self._link), self._renew)
        self.check_paused()
        offset = self._paused_info.get("master_repl_offset", "")
        is_same_stream = beginning.replication_id == self._paused_info.get("master_replid")
        if is_same_stream and offset.isdecimal() and beginning.offset < int(offset):
            raise _TooEarlyError(f"{self.address} sent a snapshot that began before the pause")
        self._received = beginning.received

    async def _renew(self) -> NoReturn:
        """Extend the write pause until cancelled. Raises MomentMissedError after a gap or a timeout."""
        deadline = trio.current_time() + _RENEWAL_SECONDS
        while trio.current_time() < deadline:
            await trio.sleep(self._lease / 4)
            until = await self._take_lease()
            self.check_paused()  # otherwise writes may have run between the two leases
            self._paused_until = until
        raise MomentMissedError(f"{self.address} did not begin its snapshot in {_RENEWAL_SECONDS:g} seconds")

    async def save(self, path: Path) -> int:
        return await write_snapshot(self.address, receive_chunks(self._link, self._received), path)
