"""Keeps released import paths working for plug-ins.

If a module of the released interface moves, add it to `MOVED` or `RENAMED`. Both paths then give the same
module object. Importing a former path warns, and installs the former names.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import TYPE_CHECKING

from shoal.node.compatibility.deprecation import warn

if TYPE_CHECKING:
    from importlib.abc import Loader
else:
    Loader = object  # importlib.abc is slow to import

PACKAGE = "shoal.node."

MOVED = {
    ("cluster", "cluster.bus"): "extensions link_secret messages wire",
    ("cluster", "cluster.durable"): "completeness terms",
    ("cluster", "cluster.failover"): "election empty_restart fast_failover "
    "manual_failover replica_migration voting",
    ("cluster", "cluster.health"): "cluster_state",
    ("cluster", "cluster.membership"): "failure_detection gossip hostnames links probes",
    ("cluster", "cluster.nodes_conf"): "config_checks config_file",
    ("cluster", "cluster.slot_owners"): "epochs handoffs open_slots ownership releases setslot",
    ("cluster", "cluster.state"): "changes context history invariants markers names shards "
    "term_state unsaved view",
    ("node", "node.compatibility"): "moved_modules",
    ("node.commands", "node.commands.generic"): "databases expiry keys",
    ("node.commands", "node.commands.hash"): "field_expiry",
    ("node.commands", "node.commands.sorted_set"): "geo geo_search",
    ("node.commands", "node.commands.string"): "bitfields bitmaps bounded_counters conditional_deletion "
    "counters hyperloglogs msetex",
    ("node.dataset", "node.compatibility"): "expiry_mode",
    ("node.dataset", "node.dataset.algorithms"): "bits common_subsequence geohash glob grisu numbers",
    ("node.dataset", "node.dataset.eviction"): "victims",
    ("node.dataset", "node.dataset.expiry"): "field_expiry",
    ("node.dataset", "node.dataset.structures"): "extendible_hashing invariants listpack long_calls table "
    "table_algebra",
    ("node.dataset", "node.dataset.types"): "hashes hyperloglog lazy_freeing list_nodes lists sizes "
    "sorted_sets stream_groups stream_ids stream_nodes streams values",
    ("node.modules.search", "node.modules.search.rows"): "loading matched_terms paging payloads ranking "
    "reading row_limits row_replies",
    ("node.modules.search", "node.modules.search.schema"): "catalog create_arguments defining definition "
    "dropping newer_forms special_fields stored_form vector_arguments",
    ("node.server", "node.resp"): "hidden_characters",
    ("node.server", "node.server.commands"): "handover",
    ("node.server", "node.server.config"): "extensions versions",
    ("node.server", "node.server.jobs"): "active_expiry eviction index_filling lazy_free memory_usage timers",
    ("node.server", "node.server.replication"): "replay_cursor",
    ("node.server", "node.server.state"): "command_entry command_table context effects flag_input gates host "
    "session",
    ("node.server", "node.server.writes"): "failed_writes propagation",
    ("node.server.acl", "node.server.clients"): "access revoking",
    ("node.server.clients", "node.server.state"): "client_pause client_state transaction",
    ("node.server.cluster", "node.server.replication"): "open_slot_encoding",
    ("node.server.commands", "node.server.commands.cluster_mode"): "cluster cluster_events cluster_members "
    "cluster_migration cluster_slot_stats cluster_slots cluster_syncslots plain_link plain_slots "
    "restore_keys sentinel shard_scope shared_state slot_keys",
    ("node.server.commands", "node.server.commands.monitoring"): "commandlog hotkeys info info_constants "
    "info_sections job_accounts latency memory plug_in_info slowlog",
    ("node.server.config", "node.resp"): "hidden_characters",
    ("node.server.monitoring", "node.server.metrics"): "readiness",
    ("node.server.monitoring", "node.server.state"): "statistics",
    ("node.server.persistence", "node.server.replication"): "replay_cursor",
    ("node.server.replication", "node.server.commands"): "handover",
    ("node.server.replication", "node.server.writes"): "replica replication_stream",
}
"""The modules that kept their names, by their former and their current package."""

RENAMED = {
    "commands.blocking_lists": "commands.list.blocking",
    "commands.blocking_sorted_sets": "commands.sorted_set.blocking",
    "commands.draws_and_scans": "commands.generic.random_and_scan_members",
    "commands.field_options": "commands.hash.options",
    "commands.field_values": "commands.hash.getex_setex",
    "commands.hashes": "commands.hash.fields",
    "commands.key_objects": "commands.generic.objects",
    "commands.key_scanning": "commands.generic.scan",
    "commands.list_elements": "commands.list.elements",
    "commands.lists": "commands.list.push_pop",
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
    "dataset.deadlines": "dataset.structures.expiry_heap",
    "dataset.encodings": "dataset.types.values",
    "dataset.expiries": "dataset.expiry.key_expiry",
    "dataset.frequencies": "dataset.structures.lfu",
    "dataset.murmur": "dataset.algorithms.hll_loops",
    "dataset.radix_trees": "dataset.types.stream_radix_tree",
    "dataset.ranking": "dataset.structures.score_index",
    "dataset.scored_algebra": "compatibility.weighted_sources",
    "dataset.shapes": "dataset.types.hash_shapes",
    "dataset.sparse_registers": "dataset.types.hyperloglog",
    "dataset.stream_filling": "dataset.types.stream_append",
    "dataset.types.encodings": "dataset.types.values",
    "dataset.usage": "dataset.eviction.last_access",
    "server.cluster.migration.paused_slots": "server.state.leaving_keys",
    "server.cluster.migration.peer_links": "server.cluster.peer_links",
    "server.scripting.runs": "server.scripting.script_run",
    "server.state.paused_slots": "server.state.leaving_keys",
}
"""The other modules of `shoal.node`: former path -> current path."""

PATHS = {PACKAGE + former: PACKAGE + current for former, current in RENAMED.items()} | {
    f"shoal.{former}.{name}": f"shoal.{current}.{name}"
    for (former, current), names in MOVED.items()
    for name in names.split()
}
PATHS |= {
    f"shoal.{name}": f"shoal.support.{name}"
    for name in ("http_server", "lazy_dataclasses", "openssl", "text_files")
}
PATHS |= {
    "shoal.cluster.followers": "shoal.cluster.durable.missing_directive",
    "shoal.cluster.handoff_records": "shoal.cluster.state.handoff_state",
}


class MovedModuleImporter(Loader):
    """Imports a module by its former path.

    It is the last entry of `sys.meta_path`, so it sees only the names that no file has.
    """

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return ModuleSpec(name, self) if name in PATHS else None

    def create_module(self, spec: ModuleSpec) -> None:
        """Use the default module type."""

    def exec_module(self, module: ModuleType) -> None:
        """Install the former names, warn, and put today's module in the place of the empty one."""
        import_module(PACKAGE + "compatibility.old_names").install()
        former = module.__name__
        current = PATHS[module.__name__]
        warn(former, "shoal.plugin" if ".compatibility." in current else current)
        sys.modules[former] = import_module(current)  # what the import then returns
