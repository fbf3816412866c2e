"""Turns a started node's AOF on or off, if it had to load its data with the former `appendonly`."""

from __future__ import annotations

import math
import time

import trio

from shoal.cli.errors import CliError, ReplyError
from shoal.cli.local.storage import ON_SIGTERM, UNUSED_AOF_SUFFIX, Storage
from shoal.cli.network.client import Client
from shoal.cli.tasks import POLL_SECONDS
from shoal.cli.topology.discovery import expect_text
from shoal.cli.topology.info_fields import parse_info
from shoal.support.error_texts import KnownError


async def switch_aof(link: Client, wanted: Storage) -> None:
    """Turn the AOF on or off, and return when the file that the next start loads is complete."""
    if wanted.uses_aof:
        await link.call("CONFIG", "SET", "appendonly", "yes")
        await _wait_for_aof(link)
        wanted.off_marker.unlink(missing_ok=True)  # only Shoal removes it by itself
        if wanted.skips_final_save:  # see `start_directives`
            await link.call("CONFIG", "SET", ON_SIGTERM, "default")
        return
    await _save(link)  # if the node cannot save, it keeps its AOF
    await link.call("CONFIG", "SET", "appendonly", "no")
    if wanted.aof_folder.exists():  # it must never be taken for current again
        wanted.aof_folder.rename(f"{wanted.aof_folder}{UNUSED_AOF_SUFFIX}{time.time_ns() // 1_000_000}")


async def _wait_for_aof(link: Client) -> None:
    """Wait for the rewrite that creates the AOF. Raises CliError if it fails."""
    while True:
        state = parse_info(expect_text(await link.call("INFO", "persistence")))
        if state.get("aof_last_bgrewrite_status") != "ok":
            raise CliError(f"{link.address} cannot write its AOF; see its log. Its snapshot has the data.")
        if state.get("aof_rewrite_in_progress") == state.get("aof_rewrite_scheduled") == "0":
            return
        await trio.sleep(POLL_SECONDS)


async def _save(link: Client) -> None:
    """Run SAVE, after any background save has ended. Raises CliError if it fails."""
    while True:
        try:
            await link.call("SAVE", timeout=math.inf)
            return
        except ReplyError as error:
            if not KnownError.SAVE_IN_PROGRESS.matches(error):
                raise CliError(f"{link.address} cannot save; see its log. Its AOF has the data.") from error
        await trio.sleep(POLL_SECONDS)
