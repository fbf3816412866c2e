"""The faults of the testbed take effect on a real process."""

from __future__ import annotations

import hiredis
import pytest

from tests.bench.schedules.processes import processes
from tests.bench.schedules.schedule import PERSISTENCE
from tests.processes.nodes import ask, wait_until
from tests.support.peers import REDIS88_SERVER, needs

pytestmark = [pytest.mark.processes, needs(REDIS88_SERVER)]


def test_a_disk_fails_and_heals_and_a_folder_is_restored():
    with processes((str(REDIS88_SERVER),)) as testbed:
        host = testbed.add_host("a1", PERSISTENCE["no-files"])
        port = host.address[1]

        def start():
            host.start()
            wait_until(lambda: "loading:0" in ask(port, "INFO", "persistence"), "it has loaded its files")

        start()
        ask(port, "SET", "key", "old")
        host.fail_disk()
        with pytest.raises(hiredis.ReplyError):
            ask(port, "SAVE")
        host.heal_disk()
        ask(port, "SAVE")
        backup = host.copy_folder()
        ask(port, "SET", "key", "new")
        ask(port, "SAVE")
        host.kill()
        wait_until(lambda: not host.is_alive, "it has exited")
        host.replace_folder(backup)
        start()
        assert ask(port, "GET", "key") == "old"
