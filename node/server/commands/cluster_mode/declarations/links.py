"""Declares the commands that set up and use the links between nodes."""

from __future__ import annotations

from shoal.node.commands.registry import command
from shoal.node.commands.spec import (
    Arg,
    Flag,
    one_of,
    token,
)
from shoal.node.server.commands.cluster_mode.declarations import handler

_AT_ANY_TIME = Flag.NO_AUTH | Flag.LOADING | Flag.STALE | Flag.ALLOW_BUSY
_AT_ONCE = Flag.LOADING | Flag.STALE | Flag.ALLOW_BUSY

command(
    "LINK-PROOF",
    arity=3,
    flags=_AT_ANY_TIME | Flag.ADMIN | Flag.NOSCRIPT | Flag.NO_MULTI | Flag.SKIP_SLOWLOG,
    group="cluster",
    since="7.0.0",
    complexity="O(N) for N secrets.",
    summary="Proves that both ends of this connection know the cluster's secret.",
    arguments=(one_of("step", token("NONCE"), token("TAG")), Arg("hex")),
    internal=True,
    permission_of="psync",
)(handler("link_proof", "link_proof"))

command(
    "OWN-DATA",
    arity=-2,
    flags=Flag.WRITE | Flag.NOSCRIPT,
    group="server",
    since="8.0.0",
    complexity="That of the command that it carries.",
    summary="Changes or deletes the definitions that belong to the selected database.",
    internal=True,
    permission_of="psync",
)(handler("own_data", "own_data"))

command(
    "PLAIN-ENTRY",
    arity=2,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.NO_MULTI | Flag.STALE | Flag.SKIP_SLOWLOG | Flag.ALLOW_BUSY,
    group="cluster",
    since="7.0.0",
    complexity="O(1)",
    summary="Names the node that opens a link for its plain clients.",
    arguments=(Arg("node-id"),),
    internal=True,
    permission_of="psync",
)(handler("plain_link", "plain_entry"))

command(
    "PLAIN-LINK",
    arity=-6,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.NO_MULTI | Flag.STALE | Flag.SKIP_SLOWLOG | Flag.ALLOW_BUSY,
    group="cluster",
    since="7.0.0",
    complexity="O(N) for N rules.",
    summary="Makes this connection run the commands of another node's plain clients.",
    arguments=(
        Arg("node-id"),
        Arg("database", "integer"),
        Arg("protover", "integer"),
        one_of("access", token("TOUCH"), token("NO-TOUCH")),
        Arg("username"),
        Arg("rule", optional=True, multiple=True),
    ),
    internal=True,
    permission_of="psync",
)(handler("plain_link", "plain_link"))

command(
    "PLAIN-UNBLOCK",
    arity=4,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.STALE,
    group="connection",
    since="7.0.0",
    complexity="O(log(N)) for N clients.",
    summary="Runs CLIENT UNBLOCK on a link, unless this node has restarted and reused its client id.",
    arguments=(Arg("run-id"), Arg("client-id", "integer"), one_of("how", token("TIMEOUT"), token("ERROR"))),
    internal=True,
    permission_of="client|unblock",
)(handler("plain_link", "plain_unblock"))

command(
    "PLAIN-SCAN",
    arity=-2,
    flags=Flag.READONLY,
    group="generic",
    since="7.0.0",
    complexity="O(1) per call, O(N) for a full scan of N keys.",
    summary="Runs SCAN with a cursor that is valid on all nodes.",
    arguments=(Arg("cursor", "integer"), Arg("option", optional=True, multiple=True)),
    internal=True,
    permission_of="scan",
)(handler("plain_link", "plain_scan"))

command(
    "PLAIN-RECEIVED",
    arity=2,
    flags=Flag.NOSCRIPT | Flag.NO_MULTI | Flag.STALE | Flag.SKIP_SLOWLOG | Flag.ALLOW_BUSY,
    group="cluster",
    since="7.0.0",
    complexity="O(N) for N pops.",
    summary="Acknowledges the pops of a link, except for a number of the latest.",
    arguments=(Arg("open", "integer"),),
    internal=True,
    permission_of="multi",
)(handler("plain_link", "plain_received"))

command(
    "PLAIN-PART",
    arity=-2,
    flags=_AT_ONCE | Flag.NOSCRIPT | Flag.NO_MULTI | Flag.SKIP_MONITOR | Flag.SKIP_SLOWLOG,
    group="cluster",
    since="7.0.0",
    complexity="That of the command.",
    summary="Runs this node's part of a command that is about all nodes.",
    arguments=(Arg("command"), Arg("argument", optional=True, multiple=True)),
    internal=True,
    permission_of="multi",
)(handler("plain_part", "plain_part"))
