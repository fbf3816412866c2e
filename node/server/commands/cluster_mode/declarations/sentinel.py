"""Declares SENTINEL and its subcommands."""

from __future__ import annotations

from collections.abc import Callable

from shoal.node.commands.help import help_command
from shoal.node.commands.registry import command, container
from shoal.node.commands.spec import (
    Arg,
    Flag,
    Handler,
    RunsOn,
)
from shoal.node.server.commands.cluster_mode.declarations import handler

_QUERY = Flag.STALE | Flag.LOADING | Flag.NOSCRIPT | Flag.ALLOW_BUSY
_ADMIN = Flag.ADMIN | Flag.STALE | Flag.NOSCRIPT

container(
    "SENTINEL",
    group="sentinel",
    since="2.8.4",
    summary="Groups the subcommands that tell plain clients where the primary of a single shard is.",
    runs_on=RunsOn.USUAL_PORT,
)

help_command("SENTINEL", since="6.2.0")


def _subcommand(
    name: str, summary: str, *, argument: str = "master-name", flags: Flag = _QUERY, since: str = "2.8.4"
) -> Callable[[Handler], Handler]:
    """Declare a subcommand with one `argument`, or with none if that is empty."""
    return command(
        f"SENTINEL|{name}",
        arity=3 if argument else 2,
        flags=flags,
        group="sentinel",
        since=since,
        complexity="O(N) for N nodes.",
        summary=summary,
        arguments=(Arg(argument),) if argument else (),
        acl=set() if Flag.ADMIN in flags else {"connection"},
    )


_subcommand("MASTERS", "Returns the state of the primary, in a list.", argument="")(
    handler("sentinel", "sentinel_masters")
)

_subcommand("MASTER", "Returns the state of the primary.")(handler("sentinel", "sentinel_master"))

_subcommand("GET-MASTER-ADDR-BY-NAME", "Returns the address of the primary.")(
    handler("sentinel", "sentinel_get_master_addr_by_name")
)

_subcommand("REPLICAS", "Returns the state of each replica.", since="5.0.0")(
    handler("sentinel", "sentinel_replicas")
)

_subcommand("SLAVES", "Returns the state of each replica.", since="2.8.0")(
    handler("sentinel", "sentinel_slaves")
)

_subcommand("SENTINELS", "Returns the state of the other nodes.")(handler("sentinel", "sentinel_sentinels"))

_subcommand("MYID", "Returns this node's ID.", argument="", since="6.2.0")(
    handler("sentinel", "sentinel_myid")
)

_subcommand("CKQUORUM", "Checks that enough nodes are reachable to replace the primary.")(
    handler("sentinel", "sentinel_ckquorum")
)

_subcommand("FAILOVER", "Makes a replica take over, without losing a write.", flags=_ADMIN)(
    handler("sentinel", "sentinel_failover")
)

_subcommand(
    "RESET", "Returns whether the name matches, and resets nothing.", argument="pattern", flags=_ADMIN
)(handler("sentinel", "sentinel_reset"))
