"""Declares the subcommands of CLUSTER that assign, migrate and measure slots."""

from __future__ import annotations

from shoal.node.commands.origins import ONLY_SHOAL, ONLY_VALKEY, Origin, opt_in
from shoal.node.commands.registry import command
from shoal.node.commands.spec import (
    Arg,
    Flag,
    block,
    one_of,
    token,
)
from shoal.node.server.commands.cluster_mode.declarations import handler

_ADMIN = Flag.ADMIN | Flag.STALE | Flag.NO_ASYNC_LOADING
_BAD_ACTION = "ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP"
_RANGE = block("start-slot_end-slot", Arg("start-slot", "integer"), Arg("end-slot", "integer"), multiple=True)
_BOUNDS = Arg("start-slot", "integer"), Arg("end-slot", "integer")
_STATS_RANGE = block(
    "slotsrange", Arg("start-slot", "integer"), Arg("end-slot", "integer"), token="SLOTSRANGE"
)
_STATS_ORDER = block(
    "orderby",
    Arg("metric"),
    Arg("limit", "integer", token="LIMIT", optional=True),
    one_of("order", token("ASC"), token("DESC"), optional=True),
    token="ORDERBY",
)

command(
    "CLUSTER|ADDSLOTS",
    arity=-3,
    flags=_ADMIN,
    group="cluster",
    since="3.0.0",
    complexity="O(N) for N given slots.",
    summary="Assigns unowned slots to this node.",
    arguments=(Arg("slot", "integer", multiple=True),),
)(handler("cluster_slots", "cluster_addslots"))

command(
    "CLUSTER|ADDSLOTSRANGE",
    arity=-4,
    flags=_ADMIN,
    group="cluster",
    since="7.0.0",
    complexity="O(N) for N slots in the given ranges.",
    summary="Assigns ranges of unowned slots to this node.",
    arguments=(_RANGE,),
)(handler("cluster_slots", "cluster_addslotsrange"))

command(
    "CLUSTER|DELSLOTS",
    arity=-3,
    flags=_ADMIN,
    group="cluster",
    since="3.0.0",
    complexity="O(N) for N given slots.",
    summary="Marks slots as unowned in this node's view.",
    arguments=(Arg("slot", "integer", multiple=True),),
)(handler("cluster_slots", "cluster_delslots"))

command(
    "CLUSTER|DELSLOTSRANGE",
    arity=-4,
    flags=_ADMIN,
    group="cluster",
    since="7.0.0",
    complexity="O(N) for N slots in the given ranges.",
    summary="Marks ranges of slots as unowned in this node's view.",
    arguments=(_RANGE,),
)(handler("cluster_slots", "cluster_delslotsrange"))

command(
    "CLUSTER|FLUSHSLOTS",
    arity=2,
    flags=_ADMIN,
    group="cluster",
    since="3.0.0",
    complexity="O(1)",
    summary="Releases all of this node's slots, provided that it holds no keys.",
)(handler("cluster_slots", "cluster_flushslots"))

command(
    "CLUSTER|SETSLOT",
    arity=-4,
    flags=_ADMIN | Flag.MAY_REPLICATE,
    group="cluster",
    since="3.0.0",
    complexity="O(1)",
    summary="Opens a slot for migration, closes it, or assigns it to a node; NX is only for MIGRATING.",
    arguments=(
        Arg("slot", "integer"),
        one_of(
            "subcommand",
            Arg("node-id", token="IMPORTING"),
            Arg("node-id", token="MIGRATING"),
            Arg("node-id", token="NODE"),
            token("STABLE"),
        ),
        token("NX", optional=True),
        Arg("timeout", "integer", token="TIMEOUT", optional=True, origin=opt_in("8.0.0", error=_BAD_ACTION)),
    ),
)(handler("cluster_slots", "cluster_setslot"))

command(
    "CLUSTER|MIGRATESLOTS",
    arity=-4,
    flags=_ADMIN,
    group="cluster",
    since="9.0.0",
    origin=ONLY_VALKEY,
    complexity="O(N) for N ranges. The keys move in the background.",
    summary="Starts to move slots with their keys from this node to others.",
    arguments=(
        block(
            "migration-group",
            Arg("slotsrange-token", "pure-token", token="SLOTSRANGE"),
            block("range", *_BOUNDS, multiple=True),
            Arg("node-token", "pure-token", token="NODE"),
            Arg("node-id"),
            Arg(
                "auth",
                "block",
                token="AUTH",
                optional=True,
                since="9.2.0",
                origin=ONLY_VALKEY,
                arguments=(Arg("username"), Arg("password")),
            ),
            Arg("bytes-per-second", "integer", token="RATE", optional=True, origin=ONLY_SHOAL),
            multiple=True,
        ),
    ),
)(handler("cluster_migration", "cluster_migrateslots"))

command(
    "CLUSTER|GETSLOTMIGRATIONS",
    arity=2,
    flags=_ADMIN,
    group="cluster",
    since="9.0.0",
    origin=ONLY_VALKEY,
    complexity="O(N) for N migrations.",
    summary="Returns the current and recent slot migrations of this node, newest first.",
)(handler("cluster_migration", "cluster_getslotmigrations"))

command(
    "CLUSTER|CANCELSLOTMIGRATIONS",
    arity=2,
    flags=_ADMIN,
    group="cluster",
    since="9.0.0",
    origin=ONLY_VALKEY,
    complexity="O(N) for N migrations.",
    summary="Cancels the slot migrations from this node that have not been handed off yet.",
)(handler("cluster_migration", "cluster_cancelslotmigrations"))

command(
    "CLUSTER|MIGRATION",
    arity=-4,
    flags=_ADMIN,
    group="cluster",
    since="8.4.0",
    complexity="O(N) for N slots or migrations. The keys move in the background.",
    summary="Starts to move slots to this node, or reports or cancels slot migrations.",
    arguments=(
        one_of(
            "subcommand",
            block("import", *_BOUNDS, token="IMPORT", multiple=True),
            Arg("cancel", "oneof", token="CANCEL", arguments=(Arg("task-id", token="ID"), token("ALL"))),
            Arg(
                "status",
                "oneof",
                token="STATUS",
                arguments=(Arg("task-id", token="ID", optional=True), token("ALL", optional=True)),
            ),
        ),
    ),
)(handler("cluster_migration", "cluster_migration"))

command(
    "CLUSTER|SLOT-STATS",
    arity=-4,
    flags=Flag.LOADING | Flag.STALE,
    group="cluster",
    since="8.2.0",
    origin=Origin(valkey="8.0.0"),
    complexity="O(N) for N slots returned. ORDERBY takes O(M log N) for M slots in the shard.",
    summary="Returns the key count, memory, processor time and network traffic of this shard's slots.",
    arguments=(one_of("filter", _STATS_RANGE, _STATS_ORDER),),
    tips=("nondeterministic_output", "request_policy:all_shards"),
)(handler("cluster_slot_stats", "cluster_slot_stats"))

command(
    "CLUSTER|SYNCSLOTS",
    arity=-3,
    flags=_ADMIN,
    group="cluster",
    since="9.0.0",
    complexity="O(N) for N slots.",
    summary="Carries the messages between the two nodes of a slot migration.",
    internal=True,
)(handler("cluster_syncslots", "cluster_syncslots"))
