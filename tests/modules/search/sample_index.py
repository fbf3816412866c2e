"""A schema with text, tag, numeric and vector fields, and documents for it."""

from __future__ import annotations

from tests.modules.search.support import blob

SCHEMA = "SCHEMA t TEXT g TAG n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
NEAREST = ("*=>[KNN 2 @v $q AS d]", "PARAMS", 2, "q", blob(0), "SORTBY", "d")


def fill(node, numbers):
    for n in numbers:
        node("HSET", f"d:{n}", "t", f"tea number{n}", "g", f"g{n % 3}", "n", n, "v", blob(n), "extra", n % 2)
