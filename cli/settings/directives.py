"""Which directives the nodes of a cluster share, and how their values compare. No I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping

from shoal.cli.console.output import text_of
from shoal.cli.settings.defaults import DEFAULTS

Directives = Mapping[str, bytes]

PERSISTENCE = ("appendonly", "appendfsync", "save")
EVICTION = ("maxmemory", "maxmemory-policy")
SHARING = "cluster-shared-state"

_OWN = re.compile(
    r"""
    # Addresses, and who may connect.
    (.*-)?port | (.*-)?bind(-.*)? | .*announce.* | unixsocket.* | tls-.* | rdma-.* | .*mptcp | tcp-backlog
    | socket-mark-id | protected-mode | enable-.*
    # Files.
    | dir | .*file | .*filename | .*dirname | syslog-.*
    # The process and its host.
    | daemonize | supervised | .*cpulist | io-threads.* | oom-score-.* | .*proc-title.* | crash-.*
    | always-show-logo | disable-thp | ignore-warnings | hash-seed | availability-zone
    # Its part in the cluster.
    | replicaof | replica-priority | cluster-replica-no-failover | cluster-witness | import-mode
    | cluster-seeds | cluster-layout
    # Without effect in cluster mode, where servers report different values.
    | databases
    """,
    re.VERBOSE,
)
_ALIAS = re.compile(
    r".*slave.*|.*ziplist.*|primary(auth|user)|lua-time-limit|commandlog-(slow-)?execution-.*"
)
_SECRET = re.compile(r".*(pass|auth|secret)")


def is_shared(name: str) -> bool:
    """Whether a new node should have the cluster's value. `requirepass` goes with the default user."""
    return not (_OWN.fullmatch(name) or _ALIAS.fullmatch(name) or name == "requirepass")


def is_about_data(name: str) -> bool:
    """Whether a directive concerns stored data, and so makes no sense on a witness."""
    return name in (*PERSISTENCE, *EVICTION) or name.startswith("cluster-durable-")


def is_secret(name: str) -> bool:
    return bool(_SECRET.fullmatch(name))


def may_show(name: str) -> bool:
    """Whether a directive's value is safe to print.

    An unknown directive, such as a module's, might hold a secret too.
    """
    return name in DEFAULTS and not is_secret(name)


def is_default(name: str, value: bytes) -> bool:
    """Whether a directive has its default value. False if the default is unknown."""
    return name in DEFAULTS and meaning(name, value) == meaning(name, DEFAULTS[name].encode())


def meaning(name: str, value: bytes) -> bytes:
    """The value, with its parts sorted where their order does not matter."""
    if name == "save":
        words = value.split()
        return b" ".join(sorted(map(b" ".join, zip(words[::2], words[1::2], strict=False))))
    return bytes(sorted(value)) if name == "notify-keyspace-events" else value


def shown(value: bytes) -> str:
    text = text_of(value[:100])
    return text if len(text.split()) == 1 else f'"{text}"'
