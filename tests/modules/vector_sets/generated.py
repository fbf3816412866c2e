"""Generates random vector set commands and filter expressions."""

from __future__ import annotations

import struct

KEYS = {"q": (), "f": ("NOQUANT",), "b": ("BIN",), "m": ("M", 8), "r": ("NOQUANT",), "string": (), "none": ()}
NAMES = ["a", "b", "c", "dd", "e", "\xff"]
NUMBERS = [1, 10, 100, 0, -1, "x", 1_000_001]
ATTRIBUTES = [
    '{"n": 1, "s": "abc", "l": [1, "ab", null]}', '{"n": 2.5, "s": "2.5", "l": [], "t": true}',
    '{"n": -3, "s": "", "t": false, "o": {"n": 1}}', '{"n": null, "s": "a\\nb", "l": ["abc"]}',
    "[1]", "nonsense",
]  # fmt: skip
OPERANDS = [
    ".n",
    ".s",
    ".l",
    ".t",
    ".o",
    ".x",
    "0",
    "1",
    "2.5",
    "-3",
    "1e2",
    "'abc'",
    '"ab"',
    "null",
    "[1, 'ab']",
]
OPERATORS = ["+", "-", "*", "/", "%", "**", "<", "<=", ">", ">=", "==", "!=", "in", "and", "or", "&&", "||"]


def expression(rng, depth=0):
    kind = rng.random()
    if kind < 0.25 * depth + 0.1:
        return rng.choice(OPERANDS)
    if kind > 0.9:
        return rng.choice(["({} )", "not ({} )"]).format(expression(rng, depth + 1))
    return f"{expression(rng, depth + 1)} {rng.choice(OPERATORS)} {expression(rng, depth + 1)}"


def vector(rng):
    values = [round(rng.uniform(-9, 9), 2) for _ in range(rng.choice([4] * 18 + [3, 5]))]
    if rng.random() < 0.04:
        return rng.choice(
            [("FP32", b"abc"), ("VALUES", 0, 1), ("VALUES", 99, 1), ("VALUES", 1, "nan"), ("X", 1)]
        )
    return rng.choice([("VALUES", len(values), *values), ("fp32", struct.pack(f"<{len(values)}f", *values))])


def some(rng, options):
    return [word for option in options if rng.random() < 0.12 for word in option]


def generated(rng):
    key, name, number = rng.choice([*KEYS]), rng.choice(NAMES), rng.choice(NUMBERS)
    kind = rng.random()
    if kind < 0.3 and key != "none":
        reduced = ("REDUCE", rng.choice([2] * 9 + [0, 1, 6])) if key == "r" or rng.random() < 0.01 else ()
        wrong = rng.choice([("Q8",), ("M", number), ("EF",), ("what",)])
        options = some(rng, [("CAS",), ("EF", rng.choice([50, 0, "x"])), wrong])
        attributes = (
            ("SETATTR", rng.choice(ATTRIBUTES)) if rng.random() < 0.7 and "CAS" not in options else ()
        )
        return ("VADD", key, *reduced, *vector(rng), name, *KEYS[key], *attributes, *options)
    if kind < 0.65:
        text = expression(rng) + rng.choice([""] * 20 + [" +", ")", " (", " 1", " 'a", " ?"])
        options = [
            ("WITHATTRIBS",),
            ("TRUTH",),
            ("EF", rng.choice([10, 0, "x"])),
            ("COUNT",),
            ("EPSILON", -1),
        ]
        options += [("FILTER-EF", rng.choice([100, 0]))]
        if key != "b":  # equal distances are common there
            options += [("COUNT", number), ("EPSILON", 0.3)]
        query = ("ELE", name) if rng.random() < 0.3 else vector(rng)
        selection = ("FILTER", text) if rng.random() < 0.6 else ()
        return ("VSIM", key, *query, "WITHSCORES", "NOTHREAD", *selection, *some(rng, options))
    bounds = ["-", "+", "[b", "(b", "[dd", "(e", "b", "["]
    return rng.choice([
        ("VREM", key, name), ("VSETATTR", key, name, rng.choice([*ATTRIBUTES, ""])), ("VGETATTR", key, name),
        ("VEMB", key, name, *some(rng, [("raw",), ("x",)])), ("VCARD", key), ("VDIM", key), ("VINFO", key),
        ("VISMEMBER", key, name), ("VRANDMEMBER", key, *rng.choice([(), (0,), (2,), (-9,), ("x",), (1, 2)])),
        ("VRANGE", key, *rng.choices(bounds, k=2), *some(rng, [(number,), (1,)])), ("VRANGE", key, "-", "+"),
        ("VLINKS", key, "missing", *some(rng, [("WITHSCORES",), ("x",)])), ("VCARD",), ("TYPE", key),
    ])  # fmt: skip
