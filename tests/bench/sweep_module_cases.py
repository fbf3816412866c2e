"""The commands of the modules for `sweep.py`, and their data. `sweep_cases.py` explains the notation.

`{document}` is a JSON document like the one at the key `doc`, and `{vector}` is a vector in binary form.
`{polygon}` has a tenth as many corners as there are elements, but at least four.
"""

from __future__ import annotations

import json
import math
from array import array
from collections.abc import Iterator
from random import Random
from string import ascii_lowercase

from tests.bench.sweep_cases import Command, Size

DIMENSIONS = 32

JSON = """
JSON.GET doc; JSON.GET doc $; JSON.GET doc $.address.city; JSON.GET doc .name; JSON.GET doc $.orders[2]
JSON.GET doc $.name $.score; JSON.GET doc $.orders[*].id; JSON.GET doc $.orders[1:4]; JSON.GET doc $..sku
JSON.GET doc $.orders[?(@.total>50)].id; JSON.GET doc '$.orders[?(@.sku=="sku-3" && @.id<5)]'
JSON.GET doc $.orders[-1] $.address.city; JSON.SET doc $.orders[-1].id {i}
JSON.GET doc INDENT ' ' NEWLINE _ $.address; JSON.MGET doc doc $.name; JSON.TYPE doc $.score
JSON.STRLEN doc $.name; JSON.OBJLEN doc $; JSON.OBJKEYS doc $; JSON.RESP doc $.address
JSON.DEBUG MEMORY doc $.address; JSON.SET tmp $ {document}; JSON.SET doc $.score 13.5
JSON.SET doc $.orders[1].id {i} XX; JSON.SET doc $.{new} [1] NX <= JSON.DEL doc $.{new}
JSON.MSET doc $.score 1 doc $.active true; JSON.MERGE doc $ '{{"active":false}}'
JSON.SET doc $.{new} 1 => JSON.DEL doc $.{new}; JSON.SET tmp:{i} $ 1 => JSON.FORGET tmp:{i}
JSON.SET tmp:{i} $ [[1,2]] => JSON.CLEAR tmp:{i} $[0]; JSON.NUMINCRBY doc $.visits 1
JSON.NUMMULTBY doc $.score 1; JSON.NUMPOWBY doc $.score 1; JSON.TOGGLE doc $.active
JSON.SET tmp:{i} $ '["a"]' => JSON.STRAPPEND tmp:{i} $[0] '"b"'; JSON.ARRLEN doc $.orders
JSON.ARRINDEX doc $.tags '"mobile"'; JSON.ARRAPPEND doc $.tags 1 <= JSON.ARRPOP doc $.tags
JSON.ARRINSERT doc $.tags 1 1 <= JSON.ARRPOP doc $.tags 1
JSON.ARRAPPEND doc $.tags 1 => JSON.ARRPOP doc $.tags
JSON.SET tmp:{i} $ [[1,2,3]] => JSON.ARRTRIM tmp:{i} $[0] 0 1
"""

FILTERS = """
BF.RESERVE tmp:{i} 0.01 1000; BF.ADD tmp {new}; BF.MADD tmp {new} {a} {b}; BF.EXISTS bloom {a}
BF.INSERT tmp CAPACITY 1000 ITEMS {new} {a}; BF.MEXISTS bloom {a} {b} {new}; BF.CARD bloom; BF.INFO bloom
BF.SCANDUMP bloom 1; CF.RESERVE tmp:{i} 1000; CF.ADD tmp {new}; CF.ADDNX tmp {new}
CF.INSERT tmp CAPACITY 2000 ITEMS {new} {i}; CF.INSERTNX tmp ITEMS {new} {a}; CF.EXISTS cuckoo {a}
CF.MEXISTS cuckoo {a} {b} {new}; CF.COUNT cuckoo {a}; CF.ADD tmp {new} => CF.DEL tmp {new}
CF.COMPACT cuckoo; CF.INFO cuckoo; CF.SCANDUMP cuckoo 1
"""

SKETCHES = """
CMS.INITBYDIM tmp:{i} 200 5; CMS.INITBYPROB tmp:{i} 0.01 0.01; CMS.INCRBY counts {a} 1 {new} 2
CMS.QUERY counts {a} {new}; CMS.MERGE counts2 1 counts; CMS.INFO counts; TOPK.RESERVE tmp:{i} 10
TOPK.ADD top {a} {new}; TOPK.INCRBY top {b} 3; TOPK.QUERY top {a} {new}; TOPK.COUNT top {a}
TOPK.LIST top WITHCOUNT; TOPK.INFO top; TDIGEST.CREATE tmp:{i}; TDIGEST.ADD digest2 {i} 1.5
TDIGEST.CREATE tmp:{i} => TDIGEST.RESET tmp:{i}; TDIGEST.MERGE tmp 2 digest digest OVERRIDE
TDIGEST.MIN digest; TDIGEST.MAX digest; TDIGEST.QUANTILE digest 0.5 0.9 0.99; TDIGEST.CDF digest 50
TDIGEST.RANK digest 50; TDIGEST.REVRANK digest 50; TDIGEST.BYRANK digest 5; TDIGEST.BYREVRANK digest 5
TDIGEST.TRIMMED_MEAN digest 0.1 0.9; TDIGEST.INFO digest
"""

_RULE = "TS.CREATE tmp:{i} => TS.CREATERULE series:0 tmp:{i} AGGREGATION avg 60000"
TIME_SERIES = f"""
TS.CREATE tmp:{{i}} RETENTION 60000 LABELS kind new; TS.ALTER series:1 RETENTION 0
{_RULE} <= TS.DELETERULE series:0 tmp:{{i}}; {_RULE} => TS.DELETERULE series:0 tmp:{{i}}
TS.ADD tmp 1{{i}} 21.5; TS.ADD tmp * {{i}} ON_DUPLICATE LAST; TS.ADD tmp 1{{i}} 21.5 RETENTION 0 LABELS a b
TS.CREATE tmp:{{i}} => TS.MADD tmp:{{i}} 1 21.5 tmp:{{i}} 2 22; TS.INCRBY tmp 1
TS.DECRBY tmp 1 TIMESTAMP 1{{i}}; TS.ADD tmp 1{{i}} 1 => TS.DEL tmp 1{{i}} 1{{i}}; TS.GET series
TS.RANGE series - +; TS.RANGE series - + AGGREGATION avg 60000; TS.REVRANGE series - + COUNT 5
TS.RANGE series 2000 8000 FILTER_BY_VALUE 10 90; TS.QUERYINDEX kind=sensor; TS.MGET FILTER kind=sensor
TS.MGET WITHLABELS FILTER kind=sensor room=1; TS.MRANGE - + FILTER kind=sensor room=1
TS.MRANGE - + AGGREGATION max 5000 FILTER kind=sensor GROUPBY room REDUCE avg
TS.MREVRANGE - + COUNT 3 SELECTED_LABELS room FILTER kind=sensor room!=1; TS.INFO series
"""

VECTOR_SETS = """
VADD vectors FP32 {vector} {new} <= VREM vectors {new}; VADD tmp VALUES 2 1 {i} {new} => VREM tmp {new}
VSIM vectors FP32 {vector} COUNT 10; VSIM vectors ELE {a} WITHSCORES; VSIM vectors ELE {a} FILTER .n>3
VSETATTR vectors {a} '{{"n":1}}'; VGETATTR vectors {a}; VLINKS vectors {a}; VCARD vectors; VDIM vectors
VINFO vectors; VISMEMBER vectors {a}; VEMB vectors {a}; VRANDMEMBER vectors; VRANGE vectors - + 10
"""

SEARCH = """
FT.SEARCH shop shoe; FT.SEARCH shop 'red sho*' NOCONTENT; FT.SEARCH shop '"red shoe"' LIMIT 0 0
FT.SEARCH shop @brand:{{b1}} RETURN 1 title; FT.SEARCH shop '@price:[2 300] -@brand:{{b1}}' SORTBY price
FT.SEARCH shop '*=>[KNN 5 @look $v]' PARAMS 2 v {vector} RETURN 1 title DIALECT 2
FT.AGGREGATE shop * GROUPBY 1 @brand REDUCE AVG 1 @price AS mean SORTBY 2 @mean DESC
FT.AGGREGATE shop shoe APPLY @price*2 AS twice FILTER @twice>4 LIMIT 0 10; FT.EXPLAIN shop 'red shoe'
FT.SYNUPDATE shop feet boot sandal; FT.SYNDUMP shop
FT.TAGVALS shop brand; FT.INFO shop; FT._LIST; HINCRBY product:1 stock 1
FT.SEARCH shop shoe RETURN 1 title HIGHLIGHT; FT.SEARCH shop shoe RETURN 1 title SUMMARIZE
FT.SUGGET typed r; FT.SUGGET typed rod FUZZY; FT.SUGADD typed {new} 1 <= FT.SUGDEL typed {new}
FT.SUGLEN typed; FT.SPELLCHECK shop shoo; FT.DICTADD names {new} <= FT.DICTDEL names {new}
FT.GET shop product:1; FT.MGET shop product:1 product:2; FT.DEL shop product:none; FT.CONFIG GET TIMEOUT
FT.ADD shop product:1 1 REPLACE PARTIAL IF @price<0 FIELDS stock 1
HSET product:{new} title 'blue hat' brand b2 price {i} <= DEL product:{new}
FT.ADD shop product:{new} 1 FIELDS title 'blue hat' brand b2 price {i} <= DEL product:{new}
HSET product:{new} title 'blue hat' brand b2 price {i} => FT.DEL shop product:{new}
FT.CREATE {new} SKIPINITIALSCAN SCHEMA t TEXT => FT.SYNUPDATE {new} feet boot sandal <= FT.DROPINDEX {new}
FT.SYNUPDATE shop feet SKIPINITIALSCAN boot sandal
"""

TEXTS = """
FT.SEARCH news shoe; FT.SEARCH news shoe HIGHLIGHT; FT.SEARCH news 'walk sho*' HIGHLIGHT FIELDS 1 body
FT.SEARCH news shoe SUMMARIZE; FT.SEARCH news 'walk shoe' SUMMARIZE HIGHLIGHT
FT.SPELLCHECK news 'walkng shoo'; FT.SPELLCHECK news shoo DISTANCE 2
"""

_AREA = "PARAMS 2 s {polygon} NOCONTENT DIALECT 3"
SHAPES = f"""
HSET area:{{new}} shape 'POINT(10.{{i}} 50.5)' <= DEL area:{{new}}
HSET area:{{new}} shape {{polygon}} <= DEL area:{{new}}
HSET area:{{new}} shape {{polygon}} => DEL area:{{new}}
FT.SEARCH map '@shape:[WITHIN $s]' {_AREA}; FT.SEARCH map '@shape:[INTERSECTS $s]' {_AREA}
FT.SEARCH map '@shape:[DISJOINT $s]' {_AREA}
FT.SEARCH map '@shape:[CONTAINS $s]' PARAMS 2 s 'POINT(10.{{i}} 50.5)' NOCONTENT DIALECT 3
"""


def document(size: Size) -> str:
    rng = Random(1)
    orders = [
        {"id": number, "total": rng.randrange(10**4) / 100, "sku": f"sku-{number}"}
        for number in range(size.elements // 2)
    ]
    person = {"name": "Ada", "active": True, "score": 12.5, "visits": 0, "tags": ["new", "mobile"]}
    return json.dumps(person | {"address": {"city": "London", "geo": [51.5, -0.12]}, "orders": orders})


def vector(rng: Random) -> bytes:
    return array("f", (rng.gauss(0, 1) for _ in range(DIMENSIONS))).tobytes()


def polygon(x: float, y: float, radius: float, corners: int) -> str:
    angles = [-math.tau * number / corners for number in (*range(corners), 0)]
    points = [f"{x + radius * math.cos(angle):.6f} {y + radius * math.sin(angle):.6f}" for angle in angles]
    return f"POLYGON(({', '.join(points)}))"


def documents(size: Size) -> Iterator[Command]:
    yield "JSON.SET", "doc", "$", document(size)


def filters(size: Size) -> Iterator[Command]:
    members = [size.member(number) for number in range(size.elements)]
    yield "BF.MADD", "bloom", *members
    yield "CF.INSERT", "cuckoo", "ITEMS", *members


def sketches(size: Size) -> Iterator[Command]:
    rng = Random(1)
    yield from (("CMS.INITBYDIM", key, size.elements * 2, 5) for key in ("counts", "counts2"))
    yield from (("TDIGEST.CREATE", key) for key in ("digest", "digest2"))
    yield "TOPK.RESERVE", "top", 10
    for number in range(size.elements):
        yield "CMS.INCRBY", "counts", size.member(number), 1
        yield "TOPK.ADD", "top", size.member(number)
        yield "TDIGEST.ADD", "digest", rng.uniform(0, 100)


def series(size: Size) -> Iterator[Command]:
    """One series with all samples, and up to a hundred with ten."""
    rng = Random(1)
    for number in range(size.elements):
        yield "TS.ADD", "series", number * 1000, round(rng.uniform(0, 100), 2)
        sensor, second = divmod(number, 10) if size.elements > 10 else (number, 0)
        labels = ("LABELS", "kind", "sensor", "room", sensor % 5)
        yield "TS.ADD", f"series:{sensor}", second * 1000, round(rng.uniform(0, 100), 2), *labels


def vectors(size: Size) -> Iterator[Command]:
    rng = Random(1)
    for number in range(size.elements):
        yield "VADD", "vectors", "FP32", vector(rng), size.member(number), "SETATTR", f'{{"n":{number}}}'


def products(size: Size) -> Iterator[Command]:
    rng = Random(1)
    look = ("look", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", DIMENSIONS, "DISTANCE_METRIC", "L2")
    schema = ("title", "TEXT", "brand", "TAG", "SORTABLE", "price", "NUMERIC", "SORTABLE", *look)
    yield "FT.CREATE", "shop", "PREFIX", 1, "product:", "SCHEMA", *schema
    for number in range(size.elements):
        fields = ("title", f"red shoe number {number}", "brand", f"b{number % 5}", "price", number % 500)
        yield "HSET", f"product:{number}", *fields, "look", vector(rng)
        yield "FT.SUGADD", "typed", f"red shoe {number}", 1 + number % 500


def articles(size: Size) -> Iterator[Command]:
    """One page of results. Each text has a word for each element, and some more that the queries find."""
    rng = Random(1)
    vocabulary = ["".join(rng.choices(ascii_lowercase, k=rng.randint(2, 9))) for _ in range(2000)]
    yield "FT.CREATE", "news", "PREFIX", 1, "article:", "SCHEMA", "body", "TEXT"
    for number in range(10):
        words = rng.choices(vocabulary, k=size.elements) + ["Walking", "shoes,"] * (1 + size.elements // 200)
        rng.shuffle(words)
        yield "HSET", f"article:{number}", "body", " ".join(words)


def areas(system: str, size: Size) -> Iterator[Command]:
    rng = Random(1)
    yield "FT.CREATE", "map", "PREFIX", 1, "area:", "SCHEMA", "shape", "GEOSHAPE", system
    for number in range(size.elements):
        yield "HSET", f"area:{number}", "shape", polygon(rng.uniform(10, 11), rng.uniform(50, 51), 0.03, 6)


MODULE_CASES = {
    "json": (JSON, documents),
    "filters": (FILTERS, filters),
    "sketches": (SKETCHES, sketches),
    "time-series": (TIME_SERIES, series),
    "vector-sets": (VECTOR_SETS, vectors),
    "search": (SEARCH, products),
    "texts": (TEXTS, articles),
}
