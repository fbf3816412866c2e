"""Read from INFO and CLUSTER INFO whether nodes are serving, and wait until they are."""

from __future__ import annotations

from collections.abc import Callable, Mapping

import trio

from shoal.cli.errors import ReplyError
from shoal.cli.network.client import Client, Links
from shoal.cli.tasks import POLL_SECONDS, for_each
from shoal.cli.topology.discovery import expect_text
from shoal.cli.topology.info_fields import parse_info
from shoal.cluster.slots import SLOT_COUNT

SERVING_TIMEOUT = 15.0


async def read_state(link: Client) -> dict[str, str]:
    """Return the fields of CLUSTER INFO and INFO replication."""
    replies = await link.call_many([("CLUSTER", "INFO"), ("INFO", "replication")])
    state: dict[str, str] = {}
    for reply in replies:
        if isinstance(reply, ReplyError):
            raise reply
        state.update(parse_info(expect_text(reply)))
    return state


def sees_whole_cluster(state: Mapping[str, str]) -> bool:
    """Whether the cluster state is ok and every slot has an owner."""
    return state.get("cluster_state") == "ok" and state.get("cluster_slots_assigned") == str(SLOT_COUNT)


def accepts_commands(state: Mapping[str, str]) -> bool:
    """Whether the node sees the whole cluster and, in durable mode, does not wait for its shard."""
    return sees_whole_cluster(state) and state.get("durable_status", "ok") == "ok"


def is_serving(state: Mapping[str, str]) -> bool:
    """Whether the node accepts commands and, if it is a replica, has its primary link up."""
    follows = state.get("role") != "slave" or state.get("master_link_status") == "up"
    return accepts_commands(state) and follows


async def wait_until(links: Links, good: Callable[[Mapping[str, str]], bool]) -> None:
    """Poll until every node's state satisfies `good`. The caller sets the timeout."""

    async def wait(link: Client) -> None:
        while True:
            try:
                if good(await read_state(link)):
                    return
            except ReplyError as error:
                if error.code != "LOADING":
                    raise
            await trio.sleep(POLL_SECONDS)

    await for_each(list(links.values()), wait)
