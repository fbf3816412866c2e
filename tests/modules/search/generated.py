"""Random documents, and random queries that come with a plain test of whether a document matches them."""

from __future__ import annotations

import json
import math
from fnmatch import fnmatchcase
from functools import cache

from tests.modules.search.support import blob

STEMS = {"run": "run", "runs": "run", "running": "run", "world": "world", "worlds": "world", "word": "word"}
STEMS |= {word: word for word in ("tea", "team", "green", "greet", "x1", "42", "foo_bar", "süß", "茶")}
WORDS = list(STEMS)
TAGS = ["red", "Red", "reddish", "dark red", "a-b", "blue", "7", "x.y", "ΠΑΣΤΑ", "ΠΑΣ", "thé"]
NUMBERS = [-3, -0.5, 0, 1, 2, 2.5, 7, 100]
POINTS = [(13.4, 52.5), (13.5, 52.52), (2.35, 48.86), (179.99, 10), (-179.99, 10), (0, 0)]

_FIELDS = {
    "t": "TEXT",
    "u": "TEXT WEIGHT 2 NOSTEM",
    "g": "TAG INDEXMISSING",
    "h": "TAG CASESENSITIVE SORTABLE",
    "n": "NUMERIC SORTABLE",
    "m": "NUMERIC",
    "p": "GEO",
    "v": "VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
}


def create_command(is_json):
    schema = " ".join(f"{'$.' * is_json}{name} AS {name} {kind}" for name, kind in _FIELDS.items())
    return f"FT.CREATE i ON {'JSON' if is_json else 'HASH'} PREFIX 1 d: SCHEMA {schema}".split()


def make_document(rng, has_arrays):
    """Each field has a list of values."""
    most = 3 if has_arrays else 1
    document = {
        "t": [rng.choices(WORDS, k=rng.randint(1, 6)) for _ in range(rng.randint(1, most))],
        "u": [rng.choices(WORDS, k=rng.randint(1, 2))],
        "g": rng.sample(TAGS, rng.randint(1, 3)),
        "h": [rng.choice(TAGS)],
        "n": [rng.choice(NUMBERS)],
        "m": rng.choices(NUMBERS, k=rng.randint(1, most)),
        "p": rng.sample(POINTS, rng.randint(1, most)),
        "v": [(rng.randint(-20, 20), rng.randint(-20, 20))],
    }
    return {name: values for name, values in document.items() if name == "u" or rng.random() < 0.85}


def write_commands(key, document, is_json):
    values = dict(document)
    for name in values.keys() & {"t", "u"}:
        values[name] = [", the ".join(words).title() for words in values[name]]
    if "p" in values:
        values["p"] = [f"{x},{y}" for x, y in values["p"]]
    if is_json:
        text = json.dumps({name: each if len(each) > 1 else each[0] for name, each in values.items()})
        return [("JSON.SET", key, "$", text)]
    flat = {
        name: blob(*each[0]) if name == "v" else " , ".join(map(str, each)) for name, each in values.items()
    }
    return [("DEL", key), ("HSET", key, *(word for pair in flat.items() for word in pair))]


def make_query(rng, dialect, depth=3):
    """Return the text and the test. The vector of a range is the parameter `q`, at the origin."""
    kind = rng.random() if depth else 1
    if kind < 0.4:
        parts = [make_query(rng, dialect, depth - 1) for _ in range(rng.randint(2, 3))]
        operator, combine = (" ", all) if kind < 0.2 else ("|", any)
        text = operator.join(f"({text})" for text, _ in parts)
        return text, lambda document: combine(matches(document) for _, matches in parts)
    if kind < 0.5:
        text, matches = make_query(rng, dialect, depth - 1)
        return f"-({text})", lambda document: not matches(document)
    leaves = [_text, _text, _tags, _range, _circle] + [_special] * (dialect > 1)
    return rng.choice(leaves)(rng, dialect)


def _text(rng, dialect):
    scope = rng.choice(["tu", "t", "u"])
    prefix, word, other = "" if scope == "tu" else f"@{scope}:", *rng.sample(WORDS, 2)

    def values(document):
        return [(name, words) for name in scope for words in document.get(name, ())]

    def some_word(accepts):
        return lambda document: any(accepts(name, each) for name, words in values(document) for each in words)

    def some_term(accepts):
        """Redis lists a stem with a plus before it."""
        return some_word(
            lambda name, each: (
                accepts(each) or (name == "t" and STEMS[each] != each and accepts(f"+{STEMS[each]}"))
            )
        )

    def is_form(name, each):
        if scope == "u":
            return each == word
        return each in (word, STEMS[word]) or (name == "t" and STEMS[each] == STEMS[word])

    def has_phrase(document):
        return any(f" {word} {other} " in f" {' '.join(words)} " for _, words in values(document))

    kind = rng.randrange(8)
    if kind == 0 and scope != "tu":
        return f'{prefix}"{word} {other}"', has_phrase
    if kind == 1:
        pattern = rng.choice(["ru*", "wor*", "te*", "*ds", "*ee*", "*or*", "*un", "*ld", "sü*"])
        return prefix + pattern, some_term(lambda each: fnmatchcase(each, pattern))
    if kind == 2 and dialect > 1:
        pattern = rng.choice(["gree?", "w*d", "*e*a*", "r?n*", "*un"])
        return f"{prefix}w'{pattern}'", some_term(lambda each: fnmatchcase(each, pattern))
    if kind == 3:
        target, limit = rng.choice(["teas", "worl", "greed", "run"]), rng.randint(1, 2)
        return prefix + "%" * limit + target + "%" * limit, some_term(
            lambda each: _edits(each, target) <= limit
        )
    if scope == "u":
        word = STEMS[word]  # Redis Stack would also find the stem of a word in a field with NOSTEM
    return prefix + word, some_word(is_form)


@cache
def _edits(a, b):
    if not a or not b:
        return len(a + b)
    if a[0] == b[0]:
        return _edits(a[1:], b[1:])
    return (
        1 + min(_edits(a[1:], b), _edits(a, b[1:]), _edits(a[1:], b[1:])) if abs(len(a) - len(b)) < 3 else 3
    )


def _tags(rng, dialect):
    name, patterns = (
        rng.choice("gh"),
        rng.sample([*TAGS, "re*", "*red", "none", "ΠΑΣ*", "*ΑΣ"], rng.choice([1, 1, 2, 7])),
    )
    fold = str.casefold if name == "g" else str
    text = " | ".join("".join(f"\\{c}" if c in " -." else c for c in pattern) for pattern in patterns)

    def matches(document):
        return any(fnmatchcase(fold(tag), fold(each)) for tag in document.get(name, ()) for each in patterns)

    return f"@{name}:{{{text}}}", matches


def _range(rng, dialect):
    name, (low, high) = rng.choice("nm"), sorted(rng.choices([*NUMBERS, -math.inf, math.inf], k=2))
    open_low, open_high = rng.random() < 0.3, rng.random() < 0.3

    def is_inside(number):
        return (low < number if open_low else low <= number) and (
            number < high if open_high else number <= high
        )

    text = f"@{name}:[{'(' * open_low}{low} {'(' * open_high}{high}]"
    return text, lambda document: any(map(is_inside, document.get(name, ())))


def _circle(rng, dialect):
    center, kilometers = rng.choice(POINTS), rng.choice([1, 20, 1000, 4000])

    def on_sphere(point):
        x, y = map(math.radians, point)
        return math.cos(y) * math.cos(x), math.cos(y) * math.sin(x), math.sin(y)

    def is_inside(point):
        return (
            2 * 6372.8 * math.asin(min(math.dist(on_sphere(point), on_sphere(center)) / 2, 1)) <= kilometers
        )

    text = f"@p:[{center[0]} {center[1]} {kilometers} km]"
    return text, lambda document: any(map(is_inside, document.get("p", ())))


def _special(rng, dialect):
    kind, number = rng.randrange(3), rng.choice(NUMBERS)
    if kind == 0:
        return "ismissing(@g)", lambda document: "g" not in document
    if kind == 1:
        return f"@n>={number}", lambda document: any(each >= number for each in document.get("n", ()))
    radius = rng.choice([50.5, 300.5])
    text = f"@v:[VECTOR_RANGE {radius} $q]"
    return text, lambda document: any(x * x + y * y <= radius for x, y in document.get("v", ()))
