"""A server that lies, floods, stalls or disconnects causes one error line and status 1, in bounded time."""

from __future__ import annotations

import gc

import pytest

from tests.cli.conftest import shoal, shoal_process
from tests.cli.mock_server import mock_server, nodes_reply

MYSELF = "a" * 40


@pytest.mark.slow
@pytest.mark.parametrize(
    "answer",
    [
        b"*2147483647\r\n",
        b"$99999999999\r\n",
        b"*1\r\n" * 10000,
        b"SSH-2.0-OpenSSH_9.6\r\n",
        b"-ERR \x1b[2J\x1b]0;owned\x07\r\n",
        b"*0\r\n",
        b"$5\r\n\x1b[2J!\r\n",
        b":1\r\n",
        b"$-1\r\n",
    ],
)
def test_an_invalid_reply_gives_one_printable_error_line(answer: bytes) -> None:
    with mock_server(answer) as address:
        tried = shoal_process("check", address)
    assert tried.status == 1
    assert tried.out == ""
    assert tried.err.startswith("[ERR] ") and tried.err.count("\n") == 1
    assert "\x1b" not in tried.err and "\x07" not in tried.err


def test_no_connection_stays_open_after_an_invalid_reply() -> None:
    with mock_server(b"*0\r\n") as address:
        assert shoal("check", address).status == 1
    gc.collect()  # an unclosed socket now warns, which fails the test


def test_a_flood_is_cut_off() -> None:
    with mock_server(b"*1000000\r\n" + b"$65536\r\n" + b"x" * 65536 + b"\r\n", endless=True) as address:
        tried = shoal_process("info", address)
    assert tried.status == 1
    assert tried.err.count("\n") == 1


def test_a_node_with_an_unexpected_id_is_detected() -> None:
    """Both addresses of this cluster lead to servers that claim the same id."""
    with mock_server(nodes_reply(f"{MYSELF} :1@1 myself,master - 0 0 1 connected")) as other:
        lines = (
            f"{MYSELF} :1@1 myself,master - 0 0 1 connected 0-16383",
            f"{'b' * 40} {other}@1 master - 0 0 1 connected",
        )
        with mock_server(nodes_reply(*lines)) as seed:
            tried = shoal_process("check", seed)
    assert tried.status == 1
    assert "two nodes announce one address" in tried.err
