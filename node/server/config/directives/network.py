"""Directives for listening, client limits, access control and TLS."""

from __future__ import annotations

from shoal.node.resp.limits import LOWEST_MAX_BULK_BYTES, MAX_BULK_BYTES
from shoal.node.server.config.directive_syntax import BindAddresses, BufferLimit, OutputBufferLimits
from shoal.node.server.config.directive_types import (
    INT_MAX,
    LONG_MAX,
    UINT_MAX,
    Choice,
    Integer,
    Memory,
    MemoryOrPercent,
    Octal,
    Text,
    YesNo,
)

_NO_THREADS = "none: a node is one thread by design"
_NO_RDMA = "none: clients connect over TCP and Unix sockets"
_NO_MPTCP = "none: connections use plain TCP"


class NetworkDirectives:
    bind = BindAddresses(("*", "-::*"), volatile=True)
    port = Integer(6379, 0, 65535)
    metrics_port = Integer(0, 0, 65535, mutable=False, origin="shoal")
    metrics_bind = BindAddresses((), mutable=False, origin="shoal")
    unixsocket = Text(mutable=False)
    unixsocketperm = Octal(0, 0, 0o777, mutable=False)
    unixsocketgroup = Text(mutable=False, origin="newer")
    tcp_backlog = Integer(511, mutable=False)
    tcp_keepalive = Integer(300, shareable=True)
    bind_source_addr = Text()
    protected_mode = YesNo(True)
    socket_mark_id = Integer(0, 0, UINT_MAX, mutable=False, caveat="none: sockets are not marked")
    mptcp = YesNo(False, mutable=False, caveat=_NO_MPTCP, origin="newer")
    rdma_bind = BindAddresses((), caveat=_NO_RDMA, origin="newer")
    rdma_port = Integer(0, 0, 65535, caveat=_NO_RDMA, origin="newer")
    rdma_rx_size = Integer(1 << 20, 64 << 10, 16 << 20, mutable=False, caveat=_NO_RDMA, origin="newer")
    rdma_completion_vector = Integer(-1, -1, 1024, mutable=False, caveat=_NO_RDMA, origin="newer")

    maxclients = Integer(10000, 1, UINT_MAX, shareable=True)
    max_new_connections_per_cycle = Integer(10, 1, 1000, origin="newer")
    max_new_tls_connections_per_cycle = Integer(1, 1, 1000, origin="newer")
    timeout = Integer(0, shareable=True)
    client_output_buffer_limit = OutputBufferLimits(
        {
            "normal": BufferLimit(0, 0, 0),
            "replica": BufferLimit(256 << 20, 64 << 20, 60),
            "pubsub": BufferLimit(32 << 20, 8 << 20, 60),
        },
        shareable=True,
    )
    client_query_buffer_limit = Memory(1 << 30, 1 << 20, LONG_MAX, shareable=True)
    proto_max_bulk_len = Memory(MAX_BULK_BYTES, LOWEST_MAX_BULK_BYTES, LONG_MAX, shareable=True)
    maxmemory_clients = MemoryOrPercent(0, 0, LONG_MAX, shareable=True)
    tracking_table_max_keys = Integer(1_000_000, 0, LONG_MAX, shareable=True)
    io_threads = Integer(1, 1, 128, mutable=False, caveat=_NO_THREADS)
    io_threads_do_reads = YesNo(False, mutable=False, caveat=_NO_THREADS)
    events_per_io_thread = Integer(2, hidden=True, caveat=_NO_THREADS, origin="newer")
    lookahead = Integer(16, 1, INT_MAX, caveat="none: the size of a batch is fixed", origin="newer")
    prefetch_batch_max_size = Integer(16, 0, 128, caveat=_NO_THREADS, origin="newer")

    requirepass = Text(sensitive=True)
    aclfile = Text(mutable=False)
    acllog_max_len = Integer(128, 0, LONG_MAX, shareable=True)
    acl_pubsub_default = Choice("resetchannels", ("allchannels", "resetchannels"))
    enable_protected_configs = Choice("no", ("no", "yes", "local"), mutable=False)
    enable_debug_command = Choice("no", ("no", "yes", "local"), mutable=False)
    enable_module_command = Choice(
        "no",
        ("no", "yes", "local"),
        mutable=False,
        caveat="differs: MODULE LOAD is permitted, but always fails",
    )

    tls_port = Integer(0, 0, 65535)
    tls_cert_file = Text(volatile=True)
    tls_key_file = Text(volatile=True)
    tls_key_file_pass = Text(sensitive=True)
    tls_client_cert_file = Text(volatile=True)
    tls_client_key_file = Text(volatile=True)
    tls_client_key_file_pass = Text(sensitive=True)
    tls_ca_cert_file = Text(volatile=True)
    tls_ca_cert_dir = Text(volatile=True)
    tls_dh_params_file = Text(volatile=True)
    tls_auth_clients = Choice("yes", ("no", "yes", "optional"))
    tls_auth_clients_user = Choice("off", ("CN", "URI", "off"), origin="newer")
    tls_auto_reload_interval = Integer(
        10, caveat="differs: Valkey does not reload by default", origin="newer"
    )
    tls_replication = YesNo(False, cluster_field="tls_replication")
    tls_cluster = YesNo(False, cluster_field="tls_cluster")
    tls_protocols = Text()
    tls_ciphers = Text()
    tls_ciphersuites = Text()
    tls_prefer_server_ciphers = YesNo(False)
    tls_session_caching = YesNo(True)
    tls_session_cache_size = Integer(20 << 10)
    tls_session_cache_timeout = Integer(300)

    ignore_warnings = Text(caveat="none: a node starts whatever it warns of")
