"""FT.INFO. Libraries rebuild their schema from the definition and attributes, so these are Redis's."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from typing import Any, TypeAlias

from shoal.node.modules.search.aggregation.cursors import MAX_CURSORS
from shoal.node.modules.search.index.numbers import NumericIndex
from shoal.node.modules.search.index.places import PlaceIndex
from shoal.node.modules.search.options import MAX_DIALECT
from shoal.node.modules.search.schema.catalog import Catalog, Entry
from shoal.node.modules.search.schema.definition import GEOSHAPE, INDEX_OPTIONS, TAG, TEXT, Definition, Field
from shoal.plugin import Call, Reply

Part: TypeAlias = list[Any]
"""One shard's counts, its progress, and each field's failures. Those of the whole index come first."""

_MEGABYTE = 1 << 20
_FLAGS = (
    b"CASESENSITIVE", b"SORTABLE", b"UNF", b"NOSTEM", b"NOINDEX", b"WITHSUFFIXTRIE",
    b"INDEXEMPTY", b"INDEXMISSING",
)  # fmt: skip
_NO_FAILURES: list[Any] = [0, b"N/A", b"N/A"]
_NO_COLLECTIONS: Reply = {
    b"bytes_collected": 0.0, b"total_ms_run": 0.0, b"total_cycles": 0.0, b"average_cycle_time_ms": math.nan,
    b"last_run_time_ms": 0.0, b"gc_numeric_trees_missed": 0.0, b"gc_blocks_denied": 0.0,
}  # fmt: skip
"""A document leaves the index at once, so there is never garbage to collect."""


def info_part(call: Call, entry: Entry) -> Part:
    """Return this shard's statistics of an index, as a `Part`.

    The number of documents and the last failure cover only the keys that this shard answers for.
    """
    index = call.db.index_of(entry)
    allows = call.key_filter()
    postings = [index.text.postings, *(tags.postings for tags in index.tags.values())]
    ranges: list[NumericIndex | PlaceIndex] = [*index.numbers.values(), *index.places.values()]
    values = sum(sum(map(len, each.pairs.id_chunks)) for each in ranges)
    values += sum(each.count for each in index.vectors.values())
    counts = {
        b"documents": len(index.ids) if allows is None else sum(map(allows, index.ids)),
        b"writes": index.writes,
        b"terms": len(index.text.postings.lists),
        b"records": sum(each.entry_count for each in postings) + values,
        b"positions": index.text.total_length,
        b"postings": sum(each.memory for each in postings) + sum(each.memory for each in ranges),
        b"words": index.text.memory - index.text.postings.memory,
        b"lists": sum(len(each.lists) for each in postings),
        b"tags": sum(each.memory - each.postings.memory for each in index.tags.values()),
        b"lengths": index.text.lengths.nbytes + index.text.top_frequencies.nbytes,
        b"vectors": sum(each.memory for each in index.vectors.values()),
        b"shapes": sum(each.memory for each in index.shapes.values()),
        b"sortables": sum(each.memory for each in index.sort_values.values()),
        b"keys": index.key_bytes,
        b"ids": index.serials.nbytes,
        b"memory": index.memory_bytes(),
        **{b"dialect_%d" % dialect: count for dialect, count in index.uses.items()},
    }
    failures = []
    for name in (None, *entry.definition.by_name):
        found = index.failures.get(name)
        if found is None:
            failures.append(_NO_FAILURES)
        else:  # the reason can quote the document
            last = (
                [found.last_reason, found.last_key]
                if allows is None or allows(found.last_key)
                else [b"N/A"] * 2
            )
            failures.append([found.count, *last])
    return [counts, call.db.index_progress(entry), failures]


def merge_info(call: Call, definition: Definition, parts: Sequence[Part]) -> Reply:
    """Add up the parts of all shards, and return the reply to FT.INFO."""
    counts = sum((Counter(part[0]) for part in parts), Counter[bytes]())
    progress = min((part[1] for part in parts), default=1.0)
    # The failures of the whole index, and then those of each field.
    errors = [
        _errors([part[2][n] for part in parts if n < len(part[2])]) for n in range(len(definition.fields) + 1)
    ]
    cursors = call.module_data(Catalog).cursors
    uses = {name: counts[name] for name in (b"dialect_%d" % (n + 1) for n in range(MAX_DIALECT))}
    stop_words = definition.own_stop_words
    return {
        b"index_name": definition.name,
        # The last option, SKIPINITIALSCAN, is not listed.
        b"index_options": [option for option in INDEX_OPTIONS[:-1] if option in definition.options],
        b"index_definition": _definition(definition),
        b"attributes": [_attribute(field, definition.is_json, call.protocol) for field in definition.fields],
        **_sizes(counts),
        b"hash_indexing_failures": errors[0][b"indexing failures"],
        b"total_indexing_time": 0.0,  # an index has no clock: its time is part of the write's
        b"indexing": int(progress < 1),
        b"percent_indexed": float(progress),
        b"number_of_uses": sum(uses.values()),
        b"cleaning": 0,
        b"gc_stats": _NO_COLLECTIONS,
        b"cursor_stats": {
            b"global_idle": len(cursors.by_id),
            b"global_total": len(cursors.by_id),
            b"index_capacity": MAX_CURSORS,
            b"index_total": cursors.count_of(definition.name),
        },
        **({} if stop_words is None else {b"stopwords_list": sorted(stop_words)}),
        b"dialect_stats": {name: int(count > 0) for name, count in uses.items()},
        b"Index Errors": errors[0],
        b"field statistics": [
            {b"identifier": field.path, b"attribute": field.name, b"Index Errors": found}
            for field, found in zip(definition.fields, errors[1:], strict=True)
        ],
    }


def _sizes(counts: Counter[bytes]) -> dict[bytes, Reply]:
    """Return the counts, sizes and averages of FT.INFO, under Redis's names."""

    def ratio(name: bytes, other: bytes) -> float:
        return counts[name] / counts[other] if counts[other] else math.nan

    return {
        b"num_docs": counts[b"documents"],
        b"max_doc_id": counts[b"writes"],
        b"num_terms": counts[b"terms"],
        b"num_records": counts[b"records"],
        b"inverted_sz_mb": counts[b"postings"] / _MEGABYTE,
        b"vector_index_sz_mb": counts[b"vectors"] / _MEGABYTE,
        b"total_inverted_index_blocks": counts[b"lists"],
        b"offset_vectors_sz_mb": counts[b"words"] / _MEGABYTE,
        b"doc_table_size_mb": counts[b"ids"] / _MEGABYTE,
        b"sortable_values_size_mb": counts[b"sortables"] / _MEGABYTE,
        b"key_table_size_mb": counts[b"keys"] / _MEGABYTE,
        b"tag_overhead_sz_mb": counts[b"tags"] / _MEGABYTE,
        b"text_overhead_sz_mb": counts[b"lengths"] / _MEGABYTE,
        b"total_index_memory_sz_mb": counts[b"memory"] / _MEGABYTE,
        b"geoshapes_sz_mb": counts[b"shapes"] / _MEGABYTE,
        b"records_per_doc_avg": ratio(b"records", b"documents"),
        b"bytes_per_record_avg": ratio(b"postings", b"records"),
        b"offsets_per_term_avg": ratio(b"positions", b"records"),
        b"offset_bits_per_record_avg": 8 * ratio(b"words", b"positions"),
    }


def _errors(failures: list[list[Any]]) -> dict[bytes, Reply]:
    """Sum the shards' failures. The last reason and key are those of the shard with the most."""
    _, reason, key = max(failures, default=_NO_FAILURES)
    count = sum(each[0] for each in failures)
    return {b"indexing failures": count, b"last indexing error": reason, b"last indexing error key": key}


def _definition(definition: Definition) -> Reply:
    """Return the `index_definition` of FT.INFO, without the settings that are not set."""
    settings: dict[bytes, Reply] = {
        b"key_type": b"JSON" if definition.is_json else b"HASH",
        b"prefixes": list(definition.prefixes),
        b"filter": definition.filter,
        b"default_language": None if definition.language == b"english" else definition.language,
        b"language_field": definition.language_field,
        b"default_score": definition.score,
        b"score_field": definition.score_field,
        b"payload_field": definition.payload_field,
    }
    return {name: value for name, value in settings.items() if value is not None}


def _attribute(field: Field, is_json: bool, protocol: int) -> Reply:
    """Describe one field for the `attributes` of FT.INFO: as a map in RESP3, and as a flat list in RESP2."""
    details: dict[bytes, Reply] = {b"identifier": field.path, b"attribute": field.name, b"type": field.kind}
    if field.kind == TEXT:
        details[b"WEIGHT"] = field.weight
    elif field.kind == TAG:
        details[b"SEPARATOR"] = field.separator
    elif field.kind == GEOSHAPE:
        details[b"coord_system"] = b"FLAT" if b"FLAT" in field.flags else b"SPHERICAL"
    elif vector := field.vector:
        details |= {b"algorithm": vector.algorithm, b"data_type": vector.element, b"dim": vector.dimensions}
        details[b"distance_metric"] = vector.metric
        if vector.algorithm == b"HNSW":
            details |= {b"M": vector.links, b"ef_construction": vector.ef_construction}
    # UNF means that a sort value keeps its case, which one from JSON always does.
    present = field.flags | {b"UNF"} if is_json and b"SORTABLE" in field.flags else field.flags
    flags = [flag for flag in _FLAGS if flag in present]
    if protocol == 3:
        return {**details, b"flags": flags}
    return [*(each for pair in details.items() for each in pair), *flags]
