"""The codes of failed migrations, and the texts of servers that send none."""

from __future__ import annotations

import pytest

from shoal.support.error_codes import ErrorCode, append_code, split_code
from shoal.support.error_texts import code_of_migration_failure

HANDSHAKE = "Received error during handshake to target: "


@pytest.mark.parametrize(
    ("message", "code"),
    [
        (HANDSHAKE + "-NOAUTH Authentication required.", ErrorCode.DENIED),
        ("Failed to AUTH to target node: -WRONGPASS invalid username-password pair", ErrorCode.DENIED),
        ("Failed to AUTH to target node: -ERR max number of clients reached", ErrorCode.NOT_READY),
        ("Target node did not respond to AUTH command", ErrorCode.INTERRUPTED),
        (HANDSHAKE + "ERR unknown subcommand 'SYNCSLOTS'. Try CLUSTER HELP.", ErrorCode.UNSUPPORTED),
        (HANDSHAKE + "ERR Target node has a replica that is not in sync", ErrorCode.NOT_READY),
        (HANDSHAKE + "LOADING Valkey is loading the dataset in memory", ErrorCode.NOT_READY),
        (HANDSHAKE + "ERR Target node has keys in slot 3", ErrorCode.FAILED),
        ("Failed to process command during slot migration. Check logs", ErrorCode.FAILED),
        ("Main channel - Connection is closed", ErrorCode.INTERRUPTED),
        (HANDSHAKE + append_code("ERR words of a later release", ErrorCode.FAILED), ErrorCode.FAILED),
    ],
)
def test_a_message_without_a_code_of_its_own_is_classified(message, code):
    assert code_of_migration_failure(message) is code


def test_the_code_of_a_later_release_allows_neither_a_retry_nor_a_fallback():
    assert split_code("ERR not in sync [code NOVEL]") == ("ERR not in sync", ErrorCode.FAILED)
