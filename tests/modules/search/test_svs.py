"""SVS-VAMANA, which HNSW serves. No oracle here has it."""

from __future__ import annotations

import pytest

from tests.modules.search.support import Searcher, blob


def field(options=""):
    words = f"TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 {options}"
    return f"VECTOR SVS-VAMANA {len(words.split())} {words}"


def test_its_options_become_those_of_hnsw():
    node = Searcher()
    graph = "GRAPH_MAX_DEGREE 40 CONSTRUCTION_WINDOW_SIZE 90 SEARCH_WINDOW_SIZE 30"
    node.run(f"FT.CREATE i SCHEMA v {field(graph + ' COMPRESSION LeanVec4x8 REDUCE 1')}")
    node("HSET", "a", "v", blob(1, 2))
    node.run("DEBUG RELOAD")
    assert b" ".join(node("FT._DEFINITIONS")[0]).endswith(b"M 20 EF_CONSTRUCTION 90 EF_RUNTIME 30")
    query = "*=>[KNN 1 @v $q SEARCH_WINDOW_SIZE 5 USE_SEARCH_HISTORY %s]=>{$search_buffer_capacity: 9}"
    assert node.keys(query % "ON", "PARAMS", 2, "q", blob(0, 0)) == ["a"]
    with pytest.raises(AssertionError, match="Invalid value"):
        node.keys(query % "often", "PARAMS", 2, "q", blob(0, 0))


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ("TYPE FLOAT64", "Not supported data type"),
        ("M 4", "algorithm SVS-VAMANA: M"),
        ("GRAPH_MAX_DEGREE 0", "bounds"),
        ("COMPRESSION zip", "Unknown argument"),
        ("COMPRESSION LVQ8 TRAINING_THRESHOLD 5", "bounds"),
        ("COMPRESSION LVQ8 REDUCE 1", "irrelevant"),
        ("TRAINING_THRESHOLD 2000", "irrelevant"),
    ],
)
def test_wrong_options_are_refused(options, error):
    with pytest.raises(AssertionError, match=error):
        Searcher().run(f"FT.CREATE i SCHEMA v {field(options)}")


def test_a_replica_gets_the_same_definitions():
    primary, replica = Searcher(), Searcher(2)
    catch_up = replica.follow(primary)
    catch_up()
    primary.run(f"FT.CREATE i INDEXALL ENABLE SCHEMA v {field()}")
    primary.run(f"FT.ALTER i SCHEMA ADD w {field()}")
    primary.run("FT.CREATE j SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 2.0 DISTANCE_METRIC L2")
    catch_up()
    assert replica("FT._DEFINITIONS") == primary("FT._DEFINITIONS")
