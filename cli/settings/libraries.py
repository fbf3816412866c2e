"""Sends one function library to a node."""

from __future__ import annotations

from shoal.cli.errors import ReplyError
from shoal.cli.network.client import Client
from shoal.node.persistence.functions_payload import dump_functions
from shoal.support.error_texts import KnownError


async def send_library(link: Client, code: bytes, *, replace: bool) -> None:
    """Load a library that some server has accepted before. Raises ReplyError.

    FUNCTION LOAD comes first, because an ACL user is more likely to have it. It allows only half a second,
    which a busy machine can exceed. FUNCTION RESTORE does not have that limit.
    """
    options = ["REPLACE"] if replace else []
    try:
        await link.call("FUNCTION", "LOAD", *options, code)
    except ReplyError as error:
        if not KnownError.LIBRARY_TOO_SLOW.matches(error):
            raise
        await link.call("FUNCTION", "RESTORE", dump_functions([code]), *options)
