"""Search's sections of INFO. Monitors ask every node for them, so this file imports no indexing code."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, cast

from shoal.node.modules.search import declarations, stemmers
from shoal.plugin import Call

if TYPE_CHECKING:
    from shoal.node.modules.search.schema.catalog import Catalog
    from shoal.node.modules.search.schema.definition import Field

_TRAITS = "Flat", "HNSW", "Sortable", "NoIndex", "CaseSensitive"
_SETTINGS = {
    "minimal_term_prefix": b"MINPREFIX",
    "minimal_stem_length": b"MINSTEMLEN",
    "maximal_prefix_expansions": b"MAXPREFIXEXPANSIONS",
    "query_timeout_ms": b"TIMEOUT",
    "timeout_policy": b"ON_TIMEOUT",
    "cursor_max_idle_time": b"CURSOR_MAX_IDLE",
    "max_search_results": b"MAXSEARCHRESULTS",
    "max_aggregate_results": b"MAXAGGREGATERESULTS",
    "gc_scan_size": b"GCSCANSIZE",
    "min_phonetic_term_length": b"MIN_PHONETIC_TERM_LEN",
}


def sections(call: Call) -> Mapping[str, Mapping[str, object]]:
    """Return the fields of each of search's sections in INFO, summed over this node's databases."""
    data = call.keyspace.all_module_data()
    catalogs = [cast("Catalog", each) for each in data if each.type_name == "ft_index0"]
    entries = [entry for catalog in catalogs for entry in catalog.entries.values()]
    indexes = [db.index_of(entry) for entry in entries for db in call.databases_with(entry)]
    memory = sum(index.memory_bytes() for index in indexes)
    cursors = sum(len(catalog.cursors.by_id) for catalog in catalogs)
    dialects = {dialect for index in indexes for dialect in index.uses}
    version = declarations.VERSION
    missing = ",".join(sorted({name for catalog in catalogs for name in catalog.missing_extras()}))
    return {
        "version": {
            "version": f"{version // 10_000}.{version // 100 % 100}.{version % 100}",
            "stemmer_version": stemmers.release(),
        },
        "index": {"number_of_indexes": len(entries), **({"missing_extras": missing} if missing else {})},
        "fields_statistics": _field_counts(field for entry in entries for field in entry.definition.fields),
        "memory": {"used_memory_indexes": memory, "used_memory_indexes_human": f"{memory / (1 << 20):f}"},
        "cursors": {"global_idle": cursors, "global_total": cursors},
        "gc": {"bytes_collected": 0, "total_cycles": 0, "total_ms_run": 0},  # a deletion leaves no garbage
        "dialect_statistics": {f"dialect_{n}": int(n in dialects) for n in (1, 2, 3, 4)},
        "runtime_configurations": {name: declarations.OPTIONS[old](call) for name, old in _SETTINGS.items()},
    }


def _field_counts(fields: Iterable[Field]) -> dict[str, str]:
    """Count the fields of each type and their traits, as in `fields_text:Text=2,Sortable=1`."""
    alike = Counter(
        (each.kind, *each.flags, each.vector.algorithm if each.vector else b"") for each in fields
    )
    by_kind = defaultdict[str, Counter[str]](Counter)
    for words, count in alike.items():
        kind = words[0].decode().capitalize()
        for name in (kind, *_TRAITS):
            if name != "Flat" or kind == "Vector":  # a GEOSHAPE can be FLAT too
                by_kind[kind][name] += count * (name.upper().encode() in words)
    return {
        f"fields_{kind.lower()}": ",".join(f"{name}={count}" for name, count in counts.items() if count)
        for kind, counts in by_kind.items()
    }
