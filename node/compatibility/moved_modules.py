"""Keeps released import paths working for plug-ins.

If a module of the released interface moves, its former path is added to `MOVED`, and both paths give the same
module object. Importing an old path also installs the old names.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from importlib.abc import Loader
else:
    Loader = object  # importlib.abc is slow to import

PACKAGE = "shoal.node."

MOVED = {
    "commands.bitfields": "commands.string.bitfields",
    "commands.bitmaps": "commands.string.bitmaps",
    "commands.blocking_lists": "commands.list.blocking",
    "commands.blocking_sorted_sets": "commands.sorted_set.blocking",
    "commands.bounded_counters": "commands.string.bounded_counters",
    "commands.conditional_deletion": "commands.string.conditional_deletion",
    "commands.counters": "commands.string.counters",
    "commands.databases": "commands.generic.databases",
    "commands.draws_and_scans": "commands.generic.random_and_scan_members",
    "commands.expiry": "commands.generic.expiry",
    "commands.field_expiry": "commands.hash.field_expiry",
    "commands.field_options": "commands.hash.options",
    "commands.field_values": "commands.hash.getex_setex",
    "commands.geo": "commands.sorted_set.geo",
    "commands.geo_search": "commands.sorted_set.geo_search",
    "commands.hashes": "commands.hash.fields",
    "commands.hyperloglogs": "commands.string.hyperloglogs",
    "commands.key_objects": "commands.generic.objects",
    "commands.key_scanning": "commands.generic.scan",
    "commands.keys": "commands.generic.keys",
    "commands.list_elements": "commands.list.elements",
    "commands.lists": "commands.list.push_pop",
    "commands.msetex": "commands.string.msetex",
    "commands.range_queries": "commands.sorted_set.range_options",
    "commands.set_algebra": "commands.set.algebra",
    "commands.sets": "commands.set.members",
    "commands.sorted_set_algebra": "commands.sorted_set.algebra",
    "commands.sorted_set_counts": "commands.sorted_set.range_counts",
    "commands.sorted_set_pops": "commands.sorted_set.pops",
    "commands.sorted_set_ranges": "commands.sorted_set.ranges",
    "commands.sorted_sets": "commands.sorted_set.members",
    "commands.sorting": "commands.generic.sort",
    "commands.stream_claims": "commands.stream.claims",
    "commands.stream_deletions": "commands.stream.deletions",
    "commands.stream_deliveries": "commands.stream.deliveries",
    "commands.stream_group_reads": "commands.stream.group_reads",
    "commands.stream_groups": "commands.stream.groups",
    "commands.stream_info": "commands.stream.info",
    "commands.stream_options": "commands.stream.add_options",
    "commands.stream_pending": "commands.stream.pending",
    "commands.stream_ranges": "commands.stream.ranges",
    "commands.stream_read_options": "commands.stream.read_options",
    "commands.stream_reads": "commands.stream.reads",
    "commands.stream_references": "commands.stream.references",
    "commands.streams": "commands.stream.entries",
    "commands.string_ranges": "commands.string.ranges",
    "commands.strings": "commands.string.get_set",
    "dataset.bits": "dataset.algorithms.bits",
    "dataset.common_subsequence": "dataset.algorithms.common_subsequence",
    "dataset.deadlines": "dataset.structures.expiry_heap",
    "dataset.encodings": "dataset.types.values",
    "dataset.expiries": "dataset.expiry.key_expiry",
    "dataset.expiry_mode": "compatibility.expiry_mode",
    "dataset.extendible_hashing": "dataset.structures.extendible_hashing",
    "dataset.field_expiry": "dataset.expiry.field_expiry",
    "dataset.frequencies": "dataset.structures.lfu",
    "dataset.geohash": "dataset.algorithms.geohash",
    "dataset.glob": "dataset.algorithms.glob",
    "dataset.grisu": "dataset.algorithms.grisu",
    "dataset.hashes": "dataset.types.hashes",
    "dataset.hyperloglog": "dataset.types.hyperloglog",
    "dataset.invariants": "dataset.structures.invariants",
    "dataset.lazy_freeing": "dataset.types.lazy_freeing",
    "dataset.list_nodes": "dataset.types.list_nodes",
    "dataset.listpack": "dataset.structures.listpack",
    "dataset.lists": "dataset.types.lists",
    "dataset.long_calls": "dataset.structures.long_calls",
    "dataset.murmur": "dataset.algorithms.hll_loops",
    "dataset.numbers": "dataset.algorithms.numbers",
    "dataset.radix_trees": "dataset.types.stream_radix_tree",
    "dataset.ranking": "dataset.structures.score_index",
    "dataset.scored_algebra": "dataset.types.sorted_set_algebra",
    "dataset.shapes": "dataset.types.hash_shapes",
    "dataset.sizes": "dataset.types.sizes",
    "dataset.sorted_sets": "dataset.types.sorted_sets",
    "dataset.sparse_registers": "dataset.types.hyperloglog",
    "dataset.stream_filling": "dataset.types.stream_append",
    "dataset.stream_groups": "dataset.types.stream_groups",
    "dataset.stream_ids": "dataset.types.stream_ids",
    "dataset.stream_nodes": "dataset.types.stream_nodes",
    "dataset.streams": "dataset.types.streams",
    "dataset.table": "dataset.structures.table",
    "dataset.table_algebra": "dataset.structures.table_algebra",
    "dataset.types.encodings": "dataset.types.values",
    "dataset.usage": "dataset.eviction.last_access",
    "dataset.values": "dataset.types.values",
    "dataset.victims": "dataset.eviction.victims",
    "moved_modules": "compatibility.moved_modules",
    "server.acl.access": "server.clients.access",
    "server.acl.revoking": "server.clients.revoking",
    "server.active_expiry": "server.jobs.active_expiry",
    "server.clients.client_pause": "server.state.client_pause",
    "server.clients.client_state": "server.state.client_state",
    "server.clients.transaction": "server.state.transaction",
    "server.cluster.migration.paused_slots": "server.state.leaving_keys",
    "server.cluster.open_slot_encoding": "server.replication.open_slot_encoding",
    "server.command_entry": "server.state.command_entry",
    "server.command_table": "server.state.command_table",
    "server.config.hidden_characters": "resp.hidden_characters",
    "server.context": "server.state.context",
    "server.effects": "server.state.effects",
    "server.eviction": "server.jobs.eviction",
    "server.extensions": "server.config.extensions",
    "server.failed_writes": "server.writes.failed_writes",
    "server.flag_input": "server.state.flag_input",
    "server.gates": "server.state.gates",
    "server.handover": "server.commands.handover",
    "server.hidden_characters": "resp.hidden_characters",
    "server.host": "server.state.host",
    "server.index_filling": "server.jobs.index_filling",
    "server.lazy_free": "server.jobs.lazy_free",
    "server.memory_usage": "server.jobs.memory_usage",
    "server.monitoring.readiness": "server.metrics.readiness",
    "server.monitoring.statistics": "server.state.statistics",
    "server.persistence.replay_cursor": "server.replication.replay_cursor",
    "server.propagation": "server.writes.propagation",
    "server.replay_cursor": "server.replication.replay_cursor",
    "server.replication.handover": "server.commands.handover",
    "server.replication.replica": "server.writes.replica",
    "server.replication.replication_stream": "server.writes.replication_stream",
    "server.session": "server.state.session",
    "server.state.paused_slots": "server.state.leaving_keys",
    "server.timers": "server.jobs.timers",
    "server.versions": "server.config.versions",
}

CLUSTER_MODULES = {
    "bus": "extensions link_secret messages wire",
    "durable": "completeness followers terms",
    "failover": "cluster_state election empty_restart failure_detection fast_failover manual_failover "
    "replica_migration voting",
    "membership": "gossip hostnames links probes",
    "nodes_conf": "config_checks config_file",
    "slot_owners": "epochs handoffs open_slots ownership releases setslot",
    "state": "changes context handoff_records history invariants markers names shards term_state "
    "unsaved view",
}
"""The modules that were released directly in `shoal.cluster`, by their present sub-package."""

PATHS = {PACKAGE + former: PACKAGE + current for former, current in MOVED.items()} | {
    f"shoal.cluster.{name}": f"shoal.cluster.{package}.{name}"
    for package, names in CLUSTER_MODULES.items()
    for name in names.split()
}


class MovedModuleImporter(Loader):
    """The last entry of `sys.meta_path`, so it sees only the names that no file has."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return ModuleSpec(name, self) if name in PATHS else None

    def create_module(self, spec: ModuleSpec) -> None:
        """Use the default module type."""

    def exec_module(self, module: ModuleType) -> None:
        import_module(PACKAGE + "compatibility.old_names").install()
        # An import returns what `sys.modules` holds after this call.
        name = module.__name__
        sys.modules[name] = import_module(PATHS[name])
