"""Declares the commands behind queries for all shards and shared state."""

from __future__ import annotations

from shoal.node.commands.origins import ONLY_SHOAL
from shoal.node.commands.registry import command
from shoal.node.commands.spec import (
    Arg,
    Flag,
    block,
    one_of,
    token,
)
from shoal.node.server.commands.cluster_mode.declarations import handler

_ADMIN = Flag.ADMIN | Flag.NOSCRIPT | Flag.STALE

command(
    "SHARD-SCOPE",
    arity=-6,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.NO_MULTI | Flag.STALE | Flag.SKIP_SLOWLOG | Flag.ALLOW_BUSY,
    group="cluster",
    since="7.0.0",
    complexity="O(N) for N arguments.",
    summary="Limits the next query for all shards to some slots and keys of this node.",
    arguments=(
        Arg("node-id"),
        one_of("mode", token("OWNED"), token("ASKING")),
        Arg("slot-bitmap"),
        Arg("read-patterns", "integer"),
        Arg("write-patterns", "integer"),
        Arg("pattern-or-key", optional=True, multiple=True),
    ),
    internal=True,
    permission_of="psync",
)(handler("shard_scope", "shard_scope"))

command(
    "CLUSTER|CONFIG-SET",
    arity=-4,
    flags=_ADMIN,
    group="cluster",
    since="8.0.0",
    origin=ONLY_SHOAL,
    complexity="O(N) for N nodes.",
    summary="Changes directives on all nodes, including those that join later.",
    arguments=(block("parameter_value", Arg("parameter"), Arg("value"), multiple=True),),
)(handler("shared_state", "cluster_config_set"))

command(
    "SHARED-SYNC",
    arity=-4,
    flags=_ADMIN | Flag.LOADING | Flag.NO_MULTI | Flag.SKIP_SLOWLOG,
    group="cluster",
    since="7.0.0",
    complexity="O(N) for N records.",
    summary="Exchanges shared users, functions and directives with another node.",
    arguments=(Arg("sender"), Arg("receiver"), Arg("digest"), Arg("record", optional=True, multiple=True)),
    internal=True,
    permission_of="acl|setuser",
)(handler("shared_state", "shared_sync"))
