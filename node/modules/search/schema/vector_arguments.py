"""Parses the options of a VECTOR field. SVS-VAMANA becomes HNSW here, so nothing else knows it."""

from __future__ import annotations

from typing import Any

from shoal.node.modules.search.schema.definition import ELEMENT_BYTES, METRICS, VectorOptions
from shoal.node.modules.search.words import OUT_OF_BOUNDS, Words, bad_arguments, shown
from shoal.plugin import CommandError

SVS = b"SVS-VAMANA"
MAX_DIMENSIONS = 32_768
MAX_LINKS = 512
MAX_EF = 4096

_GRAPH_OPTIONS = {
    b"M": ("links", "m", MAX_LINKS),
    b"EF_CONSTRUCTION": ("ef_construction", "efConstruction", MAX_EF),
    b"EF_RUNTIME": ("ef_runtime", "efRuntime", 2**31),
}
"""For each option of HNSW: the attribute of `VectorOptions`, its name in errors, and its maximum."""
_SVS_MINIMA = {
    b"GRAPH_MAX_DEGREE": 1, b"CONSTRUCTION_WINDOW_SIZE": 1, b"SEARCH_WINDOW_SIZE": 1, b"REDUCE": 1,
    b"TRAINING_THRESHOLD": 1024,
}  # fmt: skip
_REDUCING = (b"LEANVEC4X8", b"LEANVEC8X8")
_COMPRESSIONS = (b"LVQ4", b"LVQ8", b"LVQ4X4", b"LVQ4X8", *_REDUCING)


def vector_options(words: Words) -> VectorOptions:
    """Read what follows VECTOR: the algorithm, a count, and that many words of names and values."""
    algorithm = words.choice("vector similarity algorithm", (b"FLAT", b"HNSW", SVS))
    count = words.count("vector similarity number of parameters")
    if count % 2:
        raise CommandError(
            f"Bad number of arguments for vector similarity index: got {count} but expected even number as "
            "algorithm parameters (should be submitted as named arguments)"
        )
    settings: dict[str, Any] = {}
    for done in range(0, count, 2):
        if not words:
            raise CommandError(f"Expected {count} parameters but got {done}")
        _vector_setting(algorithm, words, settings)
    for attribute, keyword in (("element", "TYPE"), ("dimensions", "DIM"), ("metric", "DISTANCE_METRIC")):
        if attribute not in settings:
            raise CommandError(
                f"Missing mandatory parameter: cannot create {algorithm.decode()} index without specifying "
                f"{keyword} argument"
            )
    return _in_place_of_svs(settings) if algorithm == SVS else VectorOptions(algorithm, **settings)


def _vector_setting(algorithm: bytes, words: Words, settings: dict[str, Any]) -> None:
    """Read one name and its value into `settings`. Hints for Redis's own structures are only checked."""
    word = words.take("a vector")
    keyword = word.upper()
    subject = f"vector similarity {algorithm.decode()} index"
    if keyword == b"TYPE":
        settings["element"] = words.choice(f"{subject} type", tuple(ELEMENT_BYTES))
    elif keyword == b"DIM":
        settings["dimensions"] = words.count(f"{subject} dim", 1, MAX_DIMENSIONS)
    elif keyword == b"DISTANCE_METRIC":
        settings["metric"] = words.choice(f"{subject} metric", METRICS)
    elif keyword == b"INITIAL_CAP":
        words.count(f"{subject} initial cap")
    elif keyword == b"BLOCK_SIZE":
        words.count(f"{subject} blocksize", 1)
    elif algorithm == b"HNSW" and keyword in _GRAPH_OPTIONS:
        attribute, name, maximum = _GRAPH_OPTIONS[keyword]
        settings[attribute] = words.count(f"{subject} {name}", 1, maximum)
    elif algorithm == SVS and keyword in _SVS_MINIMA:
        settings[keyword.decode()] = words.count(
            f"{subject} `{keyword.decode()}`", _SVS_MINIMA[keyword], 2**31
        )
    elif algorithm == SVS and keyword == b"COMPRESSION":
        settings["COMPRESSION"] = words.choice(f"{subject} `COMPRESSION`", _COMPRESSIONS)
    elif algorithm != b"FLAT" and keyword == b"EPSILON":
        if words.number(f"{subject} epsilon") < 0:
            raise bad_arguments(f"{subject} epsilon", OUT_OF_BOUNDS)
    else:
        raise bad_arguments(f"algorithm {algorithm.decode()}", shown(word))


def links_for(degree: int) -> int:
    """Return the M that matches a GRAPH_MAX_DEGREE. The lowest layer of HNSW has twice M links."""
    return min(max(degree // 2, 2), MAX_LINKS)


def _in_place_of_svs(settings: dict[str, Any]) -> VectorOptions:
    """Check the settings of SVS-VAMANA, and return the options of the HNSW graph that serves it."""
    if settings["element"] not in (b"FLOAT32", b"FLOAT16"):
        raise CommandError("Not supported data type is given. Expected: FLOAT16, FLOAT32")
    if "TRAINING_THRESHOLD" in settings and "COMPRESSION" not in settings:
        raise CommandError("TRAINING_THRESHOLD is irrelevant when compression was not requested")
    if "REDUCE" in settings and settings.get("COMPRESSION") not in _REDUCING:
        raise CommandError("REDUCE is irrelevant when compression is not of type LeanVec")
    return VectorOptions(
        b"HNSW",
        settings["element"],
        settings["dimensions"],
        settings["metric"],
        links_for(settings.get("GRAPH_MAX_DEGREE", 2 * VectorOptions.links)),
        min(settings.get("CONSTRUCTION_WINDOW_SIZE", VectorOptions.ef_construction), MAX_EF),
        settings.get("SEARCH_WINDOW_SIZE", VectorOptions.ef_runtime),
    )
