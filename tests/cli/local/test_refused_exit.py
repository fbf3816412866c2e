"""`shoal down` tells a node that has refused to exit from one that hangs."""

import socket
from pathlib import Path

import trio

from shoal.cli.local.state import LOG_FILE
from shoal.cli.local.unsaved import has_refused_to_exit, is_responsive
from shoal.cli.network.addresses import Address

START = "* oO0OoO0OoO0Oo Shoal is starting oO0OoO0OoO0Oo\n"
REFUSAL = "# Errors trying to shut down the server. Check the logs for more information.\n"
RETRIES = "# Background AOF rewrite terminated with error: Input/output error\n" * 500


def test_a_refusal_counts_until_the_next_start(tmp_path: Path) -> None:
    (tmp_path / LOG_FILE).write_text(START + REFUSAL + RETRIES)
    assert has_refused_to_exit(tmp_path)
    (tmp_path / LOG_FILE).write_text(START + REFUSAL + START)
    assert not has_refused_to_exit(tmp_path)


def test_a_port_that_only_the_kernel_serves_is_not_responsive() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert not trio.run(is_responsive, Address(*listener.getsockname()), 0.05)
