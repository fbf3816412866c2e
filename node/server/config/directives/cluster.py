"""Directives for the cluster bus, slots and failover, including those added by Redis 8 and Valkey 8."""

from __future__ import annotations

import re
from collections.abc import Sequence

from shoal.cluster.settings import Layout, Seed
from shoal.node.server.config.directive_types import (
    INT_MAX,
    LONG_MAX,
    ULONG_MAX,
    Choice,
    Directive,
    DirectiveError,
    Integer,
    Memory,
    SignedMemory,
    Text,
    Words,
    YesNo,
)

BUS_PORT_OFFSET = 10000
MAX_HOSTNAME_LENGTH = 256
MIN_SECRET_LENGTH = 16
_match_seed = re.compile(
    r"(?:\[(?P<ipv6>[0-9A-Fa-f:.]{2,45})\]|(?P<host>[A-Za-z0-9._-]{1,255}))"
    r":(?P<port>[0-9]{1,5})(?:@(?P<bus_port>[0-9]{1,5}))?"
).fullmatch


def _hostname(name: str) -> None:
    if len(name) >= MAX_HOSTNAME_LENGTH:
        raise DirectiveError(f"Hostnames must be less than {MAX_HOSTNAME_LENGTH} characters")
    if not all(char.isascii() and (char.isalnum() or char in "-.") for char in name):
        raise DirectiveError("Hostnames may only contain alphanumeric characters, hyphens or dots")


def _human_name(name: str) -> None:
    if len(name) >= MAX_HOSTNAME_LENGTH:
        raise DirectiveError(f"Hostnames must be less than {MAX_HOSTNAME_LENGTH} characters")
    if not all(char.isascii() and (char.isalnum() or char in "-._") for char in name):
        raise DirectiveError("Announced human node name contained invalid character")


def _sentinel_name(name: str) -> None:
    if not name or not all("!" <= char <= "~" and char not in ",=" for char in name):
        raise DirectiveError("the name must be printable ASCII without spaces, commas or equals signs")


class _Secrets(Words):
    """`cluster-secret`: one or more secrets.

    Short ones are refused, because a recorded handshake lets an attacker test guesses offline.
    """

    def read(self, args: Sequence[str], current: tuple[str, ...]) -> tuple[str, ...]:
        secrets = super().read(args, current)
        if not args or any(len(secret) < MIN_SECRET_LENGTH or " " in secret for secret in secrets):
            raise DirectiveError(f"a secret must have at least {MIN_SECRET_LENGTH} characters and no spaces")
        return secrets


def parse_seed(text: str) -> Seed:
    """Parse `HOST:PORT`, a client port. The bus port is 10000 higher, unless `@BUS-PORT` follows."""
    match = _match_seed(text)
    if match is None:
        raise DirectiveError("a seed must be HOST:PORT, [IPV6]:PORT or HOST:PORT@BUS-PORT")
    port = int(match["port"])
    bus_port = int(match["bus_port"] or port + BUS_PORT_OFFSET)
    if not (0 < port < 65536 and 0 < bus_port < 65536):
        raise DirectiveError("a seed's port and bus port must be between 1 and 65535")
    return Seed(match["ipv6"] or match["host"], bus_port)


class _Seeds(Words):
    """`cluster-seeds`: addresses for `parse_seed`, separated by spaces or commas."""

    def read(self, args: Sequence[str], current: tuple[str, ...]) -> tuple[str, ...]:
        seeds = tuple(" ".join(args).replace(",", " ").split())
        for seed in seeds:
            parse_seed(seed)
        return seeds


class _Layout(Directive[Layout | None]):
    """`cluster-layout <shards> <replicas>`. An empty argument turns it off."""

    is_variadic = True

    def read(self, args: Sequence[str], current: Layout | None) -> Layout | None:
        if list(args) == [""]:
            return None
        match = re.fullmatch(r"([0-9]{1,9}) ([0-9]{1,9})", " ".join(args))
        if match is None:
            raise DirectiveError("a layout is two numbers: the shards, and the replicas of each")
        try:
            return Layout(int(match[1]), int(match[2])).checked()
        except ValueError as problem:
            raise DirectiveError(str(problem)) from None

    def show(self, value: Layout | None) -> str:
        return "" if value is None else str(value)

    def file_lines(self, value: Layout | None) -> list[str]:
        return [self.show(value) or '""']


class ClusterDirectives:
    """Times are in milliseconds unless the declaration says otherwise."""

    cluster_enabled = YesNo(False, mutable=False)
    cluster_config_file = Text("nodes.conf", mutable=False)
    cluster_node_timeout = Integer(15000, 0, LONG_MAX, cluster_field="node_timeout_ms", shareable=True)
    cluster_port = Integer(0, 0, 65535, mutable=False)
    cluster_secret = _Secrets((), sensitive=True, origin="shoal")
    cluster_seeds = _Seeds((), origin="shoal")
    cluster_layout = _Layout(None, refused_while_loading=True, cluster_field="layout", origin="shoal")
    cluster_layout_paused = YesNo(False, cluster_field="layout_paused", shareable=True, origin="shoal")
    cluster_allow_data_loss = YesNo(False, cluster_field="allows_data_loss", shareable=True, origin="shoal")
    cluster_shared_state = YesNo(False, origin="shoal")
    cluster_single_shard = YesNo(False, mutable=False, cluster_field="single_shard", origin="shoal")
    cluster_sentinel_name = Text("mymaster", _sentinel_name, cluster_field="sentinel_name", origin="shoal")
    cluster_sentinel_port = Integer(0, 0, 65535, origin="shoal")
    cluster_announce_sentinel_port = Integer(0, 0, 65535, origin="shoal")
    cluster_plain_port = Integer(0, 0, 65535, origin="shoal")
    cluster_plain_tls_port = Integer(0, 0, 65535, origin="shoal")
    cluster_plain_split_transactions = YesNo(False, shareable=True, origin="shoal")
    cluster_whole_databases = YesNo(False, mutable=False, origin="shoal")
    cluster_databases = Integer(
        1,
        1,
        mutable=False,
        caveat="differs: more than 1 only with cluster-single-shard or cluster-whole-databases",
        cluster_field="databases",
        origin="newer",
    )
    cluster_announce_ip = Text(cluster_field="announce_ip")
    cluster_announce_port = Integer(0, 0, 65535)
    cluster_announce_tls_port = Integer(0, 0, 65535)
    cluster_announce_bus_port = Integer(0, 0, 65535)
    cluster_announce_hostname = Text("", _hostname, cluster_field="announce_hostname")
    cluster_fast_failover = Choice(
        "auto", ("auto", "yes", "no"), cluster_field="fast_failover", origin="shoal", shareable=True
    )
    cluster_resolve_hostnames = YesNo(False, cluster_field="resolve_hostnames", origin="shoal")
    cluster_hide_partial_slot_map = YesNo(False, origin="shoal")
    cluster_announce_human_nodename = Text(
        "", _human_name, cluster_field="announce_human_name", origin="newer"
    )
    cluster_announce_client_ipv4 = Text(origin="newer")
    cluster_announce_client_ipv6 = Text(origin="newer")
    cluster_announce_client_port = Integer(0, 0, 65535, origin="newer")
    cluster_announce_client_tls_port = Integer(0, 0, 65535, origin="newer")
    cluster_external_port = Integer(0, 0, 65535, mutable=False, origin="shoal")
    cluster_preferred_endpoint_type = Choice("ip", ("ip", "hostname", "unknown-endpoint"))
    cluster_require_full_coverage = YesNo(True, cluster_field="require_full_coverage", shareable=True)
    cluster_replica_validity_factor = Integer(
        10, alias="cluster-slave-validity-factor", cluster_field="replica_validity_factor", shareable=True
    )
    cluster_replica_no_failover = YesNo(
        False, alias="cluster-slave-no-failover", cluster_field="replica_no_failover"
    )
    cluster_replicas_vote = YesNo(False, cluster_field="replicas_vote", origin="shoal", shareable=True)
    cluster_witness = YesNo(False, mutable=False, cluster_field="witness", origin="shoal")
    cluster_durable_replicas = Integer(0, 0, 16, cluster_field="durable_replicas", origin="shoal")
    cluster_durable_linearizable_reads = YesNo(False, origin="shoal", shareable=True)
    cluster_migration_barrier = Integer(1, cluster_field="migration_barrier", shareable=True)
    cluster_allow_replica_migration = YesNo(True, cluster_field="allow_replica_migration", shareable=True)
    cluster_allow_reads_when_down = YesNo(False, cluster_field="allow_reads_when_down", shareable=True)
    cluster_allow_pubsubshard_when_down = YesNo(
        True, cluster_field="allow_pubsubshard_when_down", shareable=True
    )
    cluster_migrate_ahead = YesNo(
        True, caveat="none: MIGRATE moves only the keys that it names", origin="shoal"
    )
    cluster_link_sendbuf_limit = Memory(0, 0, ULONG_MAX)

    cluster_ping_interval = Integer(
        0, 0, INT_MAX, hidden=True, cluster_field="ping_interval_ms", origin="newer"
    )
    cluster_manual_failover_timeout = Integer(
        5000, 1, cluster_field="manual_failover_timeout_ms", origin="newer"
    )
    cluster_config_save_behavior = Choice(
        "sync",
        ("sync", "best-effort"),
        caveat="none: a node that cannot save nodes.conf goes on, but does not vote",
        origin="newer",
    )
    cluster_slot_migration_log_max_len = Integer(1000, 0, LONG_MAX, origin="newer")
    slot_migration_max_failover_repl_bytes = SignedMemory(
        0, -1, LONG_MAX, caveat="differs: values from 0 to 32 KiB count as 32 KiB", origin="newer"
    )
    cluster_slot_migration_handoff_max_lag_bytes = Memory(
        1 << 20, 0, LONG_MAX, caveat="none: see slot-migration-max-failover-repl-bytes", origin="newer"
    )
    cluster_slot_migration_write_pause_timeout = Integer(
        10_000, 0, LONG_MAX, caveat="none: only the target's decision ends a handoff", origin="newer"
    )
    cluster_blacklist_ttl = Integer(
        60, caveat="differs: in seconds, as in Valkey", cluster_field="blacklist_ttl_s", origin="newer"
    )
    cluster_slot_stats_enabled = YesNo(True, origin="newer")
    availability_zone = Text(cluster_field="availability_zone", origin="newer")
    cluster_bus_port_protected_mode = YesNo(
        False, caveat="none: tls-cluster or cluster-secret protects the bus", origin="newer"
    )
    cluster_compatibility_sample_ratio = Integer(
        0, 0, 100, caveat="none: commands are not sampled for what a cluster would refuse", origin="newer"
    )
