"""Definitions in the formats of Redis 8. The items are written out by hand, in the order of its source."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from shoal.node.modules.search.schema.catalog import Catalog
from shoal.node.modules.search.schema.create_arguments import parse_definition
from shoal.node.persistence.module_encoding import encode_saved
from shoal.node.persistence.rdb_loader import RdbLoader
from shoal.node.persistence.rdb_primitives import encode_string
from tests.modules.search.support import Searcher

TEXT = b"t\0", 0, 1, 0x1, 0, 0, 2.0
TAG = b"g\0", 1, b"$kind\0", 8, 0, -1, 0x6, b"\0"
SHAPE = "TYPE FLOAT32 DIM 4 DISTANCE_METRIC COSINE"
VECTORS = {
    (24, "FLAT 6"): (0, 0, 4, 2, 0, 0, 1024),
    (24, "HNSW 12 M 8 EF_CONSTRUCTION 90 EF_RUNTIME 7"): (2, 1, 0, 0, 4, 2, 0, 0, 8, 90, 7),
    (25, "FLAT 6"): (0, 0, 4, 2, 0),
    (25, "HNSW 12 M 8 EF_CONSTRUCTION 90 EF_RUNTIME 7"): (2, 1, 0, 0, 4, 2, 0, 8, 90, 7, 0.01),
    (26, "HNSW 12 M 16 EF_CONSTRUCTION 90 EF_RUNTIME 7"): (2, 3, 10240, 0, 4, 2, 0, 0, 32, 90, 0, 7, 0.01),
    (27, "HNSW 12 M 8 EF_CONSTRUCTION 90 EF_RUNTIME 7"): (2, 1, 0, 0, 4, 2, 0, 8, 90, 7, 0.01, 1),
}


def index(name, *fields, on=b"HASH\0", language=0):
    rule = on, 1, b"d:\0", 0, 1, b"lang\0", 0, 0, 1.0, language, 1
    items = [item for field in fields for item in field]
    return name + b"\0", 0x53, len(fields), *items, *rule, -1000, 1, b"to-" + name + b"\0"


def load(version, *indexes):
    """Return a node that has loaded them, byte by byte, before one key. Also returns the warnings."""
    items = [len(indexes), *(item for each in indexes for item in each)]
    data = SimpleNamespace(type_name="ft_index0", saved_version=lambda: version, save=lambda: iter(items))
    key = b"\x04" + encode_string(b"d:1") + b"\x01" + encode_string(b"t") + encode_string(b"tea")
    file = b"REDIS0012\xf7" + b"".join(encode_saved(data, encode_string, (1,))) + key + b"\xff" + bytes(8)
    node = Searcher()
    loader = RdbLoader(node.keyspace)
    for byte in file:
        loader.feed(bytes([byte]))
    assert loader.reader.finished and node("DBSIZE") == 1
    return node, loader.warnings


@pytest.mark.parametrize(("version", "vector"), VECTORS)
def test_the_definitions_load(version, vector):
    field = b"v\0", 0, 16, 0, -1, 16, *VECTORS[version, vector]
    node, warnings = load(version, index(b"i", field, TEXT), index(b"j", TAG, on=b"JSON\0"))
    common = "PREFIX 1 d: LANGUAGE_FIELD lang SCHEMA"
    lines = [
        f"i {common} v VECTOR {vector} {SHAPE} t TEXT WEIGHT 2 SORTABLE",
        f"j ON JSON {common} $.kind AS g TAG",
    ]
    loaded = [entry.definition for entry in node.keyspace.module_data[Catalog].entries.values()]
    assert loaded == [parse_definition(line.encode().split()) for line in lines]
    assert node.keys("tea", index="to-i") == ["d:1"] and not warnings


def test_an_unreadable_definition_is_named_and_the_others_load():
    unknown_type = b"x\0", 0, 64, 0, -1, b"new", 0.5
    indexes = (
        index(b"a", unknown_type),
        index(b"b", TEXT, language=99),
        index(b"i", TEXT),
        index(b"c", TEXT)[:-4],
    )
    node, warnings = load(26, *indexes)
    assert list(node("FT._LIST")) == [b"i"] and node.keys("tea") == ["d:1"]
    assert [text.partition("ft_index0 for the index ")[2][:3] for text in warnings] == ["'a'", "'b'", "'c'"]


def test_indexes_in_a_wholly_unknown_format_are_reported():
    _, (warning,) = load(99, (b"opaque",))
    assert "names cannot be read" in warning
