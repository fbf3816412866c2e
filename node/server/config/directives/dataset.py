"""Directives for databases, encodings, memory and expiry."""

from __future__ import annotations

from shoal.node.dataset.types.stream_producers import DEFAULT_DURATION, DEFAULT_SIZE, MAX_DURATION, MAX_SIZE
from shoal.node.server.config.directive_syntax import KeyspaceEvents
from shoal.node.server.config.directive_types import (
    INT_MAX,
    LONG_MAX,
    ULONG_MAX,
    Choice,
    Integer,
    Memory,
    PlainMemory,
    PowerOfTwo,
    Text,
    YesNo,
)

_ALWAYS_LAZY = "none: a compiled node always frees a large value in steps"
_ONE_STRUCTURE = "none: a value is one Python structure whatever its size"

_POLICIES = (
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "noeviction",
)


class DatasetDirectives:
    databases = Integer(16, 1, INT_MAX, mutable=False)
    active_expire_effort = Integer(1, 1, 10, caveat="none: keys are deleted when due, not by sampling")
    notify_keyspace_events = KeyspaceEvents("", shareable=True)
    at_least_once_pops = YesNo(False, mutable=False, origin="shoal")
    import_mode = YesNo(
        False, caveat="none: expired keys are deleted during an import as well", origin="newer"
    )
    hash_seed = Text(
        mutable=False, caveat="none: each process puts its keys into an order of its own", origin="newer"
    )
    vset_force_single_threaded_execution = YesNo(
        False, caveat="none: commands always run in one thread", origin="newer"
    )
    key_memory_histograms = YesNo(False, caveat="none: INFO keysizes has only lengths", origin="newer")

    maxmemory = Memory(0, 0, ULONG_MAX, shareable=True)
    maxmemory_copies = Memory(0, 0, ULONG_MAX, origin="shoal", shareable=True)
    maxmemory_policy = Choice("noeviction", _POLICIES, shareable=True)
    maxmemory_samples = Integer(5, 1, INT_MAX, shareable=True)
    maxmemory_eviction_tenacity = Integer(10, 0, 100, shareable=True)
    lfu_log_factor = Integer(10, shareable=True)
    lfu_decay_time = Integer(1, shareable=True)
    lazyfree_lazy_eviction = YesNo(False, caveat=_ALWAYS_LAZY)
    lazyfree_lazy_expire = YesNo(False, caveat=_ALWAYS_LAZY)
    lazyfree_lazy_server_del = YesNo(False, caveat=_ALWAYS_LAZY)
    lazyfree_lazy_user_del = YesNo(False, caveat=_ALWAYS_LAZY)
    lazyfree_lazy_user_flush = YesNo(False, shareable=True)

    hash_max_listpack_entries = Integer(512, 0, LONG_MAX, alias="hash-max-ziplist-entries", shareable=True)
    hash_max_listpack_value = Memory(64, 0, LONG_MAX, alias="hash-max-ziplist-value", shareable=True)
    list_max_listpack_size = Integer(-2, -INT_MAX - 1, INT_MAX, alias="list-max-ziplist-size", shareable=True)
    list_compress_depth = Integer(0, caveat=_ONE_STRUCTURE)
    set_max_intset_entries = Integer(512, 0, LONG_MAX, shareable=True)
    set_max_listpack_entries = Integer(128, 0, LONG_MAX, origin="newer", shareable=True)
    set_max_listpack_value = PlainMemory(64, 0, LONG_MAX, origin="newer", shareable=True)
    zset_max_listpack_entries = Integer(128, 0, LONG_MAX, alias="zset-max-ziplist-entries", shareable=True)
    zset_max_listpack_value = Memory(64, 0, LONG_MAX, alias="zset-max-ziplist-value", shareable=True)
    hll_sparse_max_bytes = Memory(3000, 0, LONG_MAX, shareable=True)
    stream_node_max_bytes = Memory(4096, 0, LONG_MAX, shareable=True)
    stream_node_max_entries = Integer(100, 0, LONG_MAX, shareable=True)
    stream_idmp_duration = Integer(DEFAULT_DURATION, 1, MAX_DURATION, origin="newer", shareable=True)
    stream_idmp_maxsize = Integer(DEFAULT_SIZE, 1, MAX_SIZE, origin="newer", shareable=True)

    array_slice_size = PowerOfTwo(4096, 256, 65536, caveat="none: arrays have one layout", origin="newer")
    array_sparse_kmax = Integer(10, 0, 256, caveat="none: arrays have one layout", origin="newer")
    array_sparse_kmin = Integer(5, 0, 256, caveat="none: arrays have one layout", origin="newer")
    locale_collate = Text(caveat="none: SORT ALPHA compares bytes, in any locale", origin="newer")
    activerehashing = YesNo(True, caveat="none: Python resizes its tables itself")
    activedefrag = YesNo(False, shareable=True)
    active_defrag_ignore_bytes = Memory(100 << 20, 1, LONG_MAX)
    active_defrag_threshold_lower = Integer(10, 0, 1000)
    active_defrag_threshold_upper = Integer(100, 0, 1000)
    active_defrag_cycle_min = Integer(1, 1, 99)
    active_defrag_cycle_max = Integer(25, 1, 99)
    active_defrag_cycle_us = Integer(500, 0, 100_000, origin="newer")
    active_defrag_max_scan_fields = Integer(
        1000, 1, LONG_MAX, caveat="none: the elements of a container are not moved"
    )
    jemalloc_bg_thread = YesNo(True, caveat="none: memory comes from Python's allocator, not jemalloc")
