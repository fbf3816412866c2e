"""After the tool is killed, the same command or `shoal fix` completes the work without losing a key."""

from __future__ import annotations

import fcntl
import os
import shlex
import signal
import struct
import subprocess
import termios
import time
from collections.abc import Sequence
from contextlib import suppress

import pytest

from tests.cli.conftest import ask, client, node_id, shoal, shoal_command, shoal_process
from tests.cli.slots.slot_keys import fill, keys_in_slots, read
from tests.cli.twins import Twin
from tests.support.patience import DEADLINE_SECONDS
from tests.support.peers import REDIS7_CLI, REDIS7_SERVER, needs

pytestmark = [pytest.mark.processes, needs(REDIS7_SERVER, REDIS7_CLI)]

SLOTS = range(12)
KEYS = keys_in_slots(SLOTS, 150)
"""The tool opens these slots in two groups."""
QUICKLY = ("--pipeline", 500)
"""On a busy machine, batches without a fixed size would shrink to single keys."""


def kill_when(command: Sequence[str], address: str, keys: int) -> None:
    """Run a command, and SIGKILL it once the node holds `keys` keys. `eventually` would come too late."""
    with (
        client(address) as node,
        subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as running,
    ):
        try:
            deadline = time.monotonic() + DEADLINE_SECONDS
            while node.dbsize() < keys and running.poll() is None:
                assert time.monotonic() < deadline, "no keys arrive"
                time.sleep(0.005)
        finally:
            running.kill()


def require_sound(cluster: list[str]) -> None:
    """Assert that every slot is closed and has one owner, which holds all its keys."""
    checked = shoal("check", cluster[1], "--search-multiple-owners")
    assert checked.status == 0, checked
    assert sum(ask(address, "DBSIZE") for address in cluster) == len(KEYS)


@pytest.mark.parametrize("moved", [1, 700, 1500])
def test_a_reshard_killed_anywhere_is_finished_by_the_same_command(cluster: list[str], moved: int) -> None:
    fill(cluster[0], KEYS)
    ranges = f"{SLOTS.start}-{SLOTS.stop - 1}"
    argv = ("reshard", cluster[0], "--to", cluster[1], "--ranges", ranges, "--pipeline", 10, "--yes")
    kill_when(shoal_command(*argv), cluster[1], moved)
    again = shoal(*argv)
    assert again.status == 0, again
    require_sound(cluster)
    assert read(cluster[1], KEYS)


@pytest.mark.parametrize("tool", ["shoal", "redis-cli"])
def test_fix_finishes_a_reshard_that_was_killed(cluster: list[str], tool: str) -> None:
    fill(cluster[0], KEYS)
    source, target = node_id(cluster[0]), node_id(cluster[1])
    options = ["--from", source, "--to", target, "--slots", str(len(SLOTS)), "--pipeline", "10", "--yes"]
    if tool == "shoal":
        command = shoal_command("reshard", cluster[0], *options)
    else:
        theirs = [option.replace("--", "--cluster-", 1) for option in options]
        command = [str(REDIS7_CLI), "--cluster", "reshard", cluster[0], *theirs]
    kill_when(command, cluster[1], 500)
    planned = shoal("fix", cluster[2], "--dry-run", "--json")
    fixed = shoal("fix", cluster[2], "--yes", *QUICKLY)
    assert fixed.status == 0, fixed
    assert planned.status == (1 if planned.document["repairs"] else 0)
    require_sound(cluster)
    again = shoal("fix", cluster[2], "--json")
    assert (again.status, again.document["repairs"]) == (0, [])


def test_fix_killed_in_the_middle_is_finished_by_fix(cluster: list[str]) -> None:
    """An unowned slot has keys on two nodes, and fix is killed while gathering them."""
    keys = keys_in_slots(range(100, 101), 3000)
    fill(cluster[0], keys[:1600])
    Twin(cluster, [node_id(address) for address in cluster]).put_all(1, 100, keys[1600:])
    for address in cluster:
        ask(address, "CLUSTER DELSLOTS", 100)
    kill_when(shoal_command("fix", cluster[2], "--pipeline", "1", "--yes"), cluster[0], 1700)
    fixed = shoal("fix", cluster[2], "--yes", "--force", *QUICKLY)  # the keys left behind look stray
    assert fixed.status == 0, fixed
    assert sum(ask(address, "DBSIZE") for address in cluster) == len(keys)
    assert shoal("check", cluster[1], "--search-multiple-owners").status == 0


def test_the_resume_command_printed_after_ctrl_c_can_be_pasted(cluster: list[str]) -> None:
    """The command must stay on one line on an 80-column terminal."""
    fill(cluster[0], KEYS)
    argv = ("reshard", cluster[0], "--to", cluster[1], "--ranges", "0-299", "--pipeline", 1, "--yes")
    ours, theirs = os.openpty()
    fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", 24, 80, 0, 0))
    running = subprocess.Popen(shoal_command(*argv), stdin=theirs, stdout=theirs, stderr=theirs)
    os.close(theirs)
    shown, interrupted = b"", False
    with suppress(OSError):  # a pty raises this once its other end is closed
        while data := os.read(ours, 65536):
            shown += data
            if b"/300 slots" in shown and not interrupted:
                running.send_signal(signal.SIGINT)
                interrupted = True
    os.close(ours)
    assert running.wait(DEADLINE_SECONDS) == 130
    (line,) = [line for line in shown.decode().splitlines() if "to move them: " in line]
    program, *printed = shlex.split(line.partition("to move them: ")[2])
    assert program == "shoal"
    again = shoal_process(*printed, *QUICKLY)
    assert again.status == 0, again
    require_sound(cluster)
    assert ask(cluster[1], "DBSIZE") == len(KEYS)
