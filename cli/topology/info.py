"""Reads INFO from a node that may refuse it, for example to an ACL user."""

from __future__ import annotations

from shoal.cli.console.output import text_of
from shoal.cli.network.client import Client
from shoal.cli.network.replies import Reply
from shoal.cli.topology.info_fields import parse_info


async def read_info(node: Client, section: str) -> dict[str, str]:
    """Return the fields of an INFO section, or none if the node refuses."""
    (reply,) = await node.call_many([("INFO", section)])
    return parse_info_reply(reply)


def parse_info_reply(reply: Reply) -> dict[str, str]:
    """Return the fields in a reply to INFO or CLUSTER INFO. An error has none."""
    return parse_info(text_of(reply)) if isinstance(reply, bytes) else {}
