"""The commands and directives of the module that Redis calls `bf`."""

from __future__ import annotations

from shoal.plugin import (
    Arg,
    Choice,
    DirectiveError,
    Flag,
    Integer,
    KeyUse,
    Text,
    block,
    command,
    counted_keys,
    describe_plug_in,
    directive,
    key_arg,
    lazy,
    lazy_type,
    one_key,
    one_of,
    token,
)

PACKAGE = "shoal.node.modules.probabilistic"

describe_plug_in(PACKAGE, name="bf", version=20802)
lazy_type("MBbloom--", f"{PACKAGE}.bloom")
lazy_type("MBbloomCF", f"{PACKAGE}.cuckoo")
lazy_type("CMSk-TYPE", f"{PACKAGE}.count_min")
lazy_type("TopK-TYPE", f"{PACKAGE}.top_k")
lazy_type("TDIS-TYPE", f"{PACKAGE}.t_digest")


def _check_error_rate(text: str) -> None:
    try:
        is_valid = 0 < float(text) < 1
    except ValueError:
        is_valid = False
    if not is_valid:
        raise DirectiveError("argument must be a number between 0 and 1 exclusive")


bf_error_rate = directive("bf-error-rate", Text("0.01", _check_error_rate))
bf_cap_error_rate = directive("bf.cap-error-rate", Choice("clients", ("always", "clients", "never")))
bf_initial_size = directive("bf-initial-size", Integer(100, 1, 1 << 30))
bf_expansion_factor = directive("bf-expansion-factor", Integer(2, 0, 32768))
cf_bucket_size = directive("cf-bucket-size", Integer(2, 1, 255))
cf_initial_size = directive("cf-initial-size", Integer(1024, 4, 1 << 30))
cf_max_iterations = directive("cf-max-iterations", Integer(20, 1, 65535))
cf_expansion_factor = directive("cf-expansion-factor", Integer(1, 0, 32768))
cf_max_expansions = directive("cf-max-expansions", Integer(32, 1, 65536))

READ = Flag.READONLY
WRITE = Flag.WRITE | Flag.DENYOOM
FAST_READ = READ | Flag.FAST
FAST_WRITE = WRITE | Flag.FAST

FAMILIES = {
    # the ACL category, and the version of the module that added the type
    "BF": ("bloom", "1.0.0"),
    "CF": ("cuckoo", "1.0.0"),
    "CMS": ("cms", "2.0.0"),
    "TOPK": ("topk", "2.0.0"),
    "TDIGEST": ("tdigest", "2.4.0"),
}

KEY = key_arg()
READ_KEY = one_key(KeyUse.RO | KeyUse.ACCESS)
WRITTEN_KEY = one_key(KeyUse.RW | KeyUse.ACCESS | KeyUse.UPDATE)
MERGED_KEYS = (*WRITTEN_KEY, counted_keys(KeyUse.RO | KeyUse.ACCESS, count_at=2))


def _declare(
    name: str, arity: int, flags: Flag, function: str, complexity: str, summary: str, *arguments: Arg
) -> None:
    """Register a command whose handler is `function`, given as `file.name`. Its key precedes `arguments`."""
    family, _, action = name.partition(".")
    category, since = FAMILIES[family]
    module, _, handler = function.partition(".")
    command(
        name,
        arity=arity,
        flags=flags,
        keys=MERGED_KEYS if action == "MERGE" else WRITTEN_KEY if Flag.WRITE in flags else READ_KEY,
        group="module",
        acl={category},
        since=since,
        complexity=complexity,
        summary=summary,
        arguments=(KEY, *arguments),
    )(lazy(f"{PACKAGE}.{module}", handler))


def _option(name: str, kind: str = "integer") -> Arg:
    return Arg(name.lower(), kind, token=name, optional=True)


ITEM = Arg("item")
ITEMS = Arg("item", multiple=True)
LISTED_ITEMS = Arg("item", token="ITEMS", multiple=True)
NOCREATE = token("NOCREATE", optional=True)
CAPACITY = Arg("capacity", "integer")
CURSOR = Arg("iterator", "integer")
DATA = Arg("data")
EXPANSION = _option("EXPANSION")
NONSCALING = token("NONSCALING", optional=True)
WIDTH = Arg("width", "integer")
DEPTH = Arg("depth", "integer")
INCREMENTS = block("items", ITEM, Arg("increment", "integer"), multiple=True)
SOURCES = Arg("numkeys", "integer"), key_arg("source", spec=1, multiple=True)
VALUES = Arg("value", "double", multiple=True)
RANKS = Arg("rank", "integer", multiple=True)
FIELD = one_of("field", *map(token, ("CAPACITY", "SIZE", "FILTERS", "ITEMS", "EXPANSION")), optional=True)

ONE = "O(1)"
PER_ITEM = "O(N) for N items"
PER_BYTE = "O(N) for N bytes"
PER_CENTROID = "O(N log N) for N centroids"

# fmt: off
_declare("BF.RESERVE", -4, WRITE, "bloom_commands.reserve", ONE,
         "Creates an empty Bloom filter.", Arg("error_rate", "double"), CAPACITY, EXPANSION, NONSCALING)
_declare("BF.ADD", 3, FAST_WRITE, "bloom_commands.add", ONE,
         "Adds an item to a Bloom filter, which it creates if needed.", ITEM)
_declare("BF.MADD", -3, WRITE, "bloom_commands.madd", PER_ITEM,
         "Adds items to a Bloom filter, which it creates if needed.", ITEMS)
_declare("BF.INSERT", -4, WRITE, "bloom_commands.insert", PER_ITEM,
         "Adds items to a Bloom filter, with options for creating it.", _option("CAPACITY"),
         _option("ERROR", "double"), EXPANSION, NOCREATE, NONSCALING, LISTED_ITEMS)
_declare("BF.EXISTS", 3, FAST_READ, "bloom_commands.exists", ONE,
         "Returns whether a Bloom filter may have an item.", ITEM)
_declare("BF.MEXISTS", -3, FAST_READ, "bloom_commands.mexists", PER_ITEM,
         "Returns which items a Bloom filter may have.", ITEMS)
_declare("BF.CARD", 2, FAST_READ, "bloom_commands.card", ONE,
         "Returns how many items a Bloom filter has taken as new.")
_declare("BF.INFO", -2, FAST_READ, "bloom_commands.info", ONE, "Describes a Bloom filter.", FIELD)
_declare("BF.DEBUG", 2, FAST_READ, "bloom_commands.debug", ONE, "Describes each layer of a Bloom filter.")
_declare("BF.SCANDUMP", 3, READ, "bloom_commands.scandump", PER_BYTE,
         "Returns the next chunk of a Bloom filter.", CURSOR)
_declare("BF.LOADCHUNK", 4, WRITE, "bloom_commands.loadchunk", PER_BYTE,
         "Restores a chunk of a Bloom filter.", CURSOR, DATA)

_declare("CF.RESERVE", -3, WRITE, "cuckoo_commands.reserve", ONE, "Creates an empty cuckoo filter.",
         CAPACITY, _option("BUCKETSIZE"), _option("MAXITERATIONS"), EXPANSION)
_declare("CF.ADD", 3, FAST_WRITE, "cuckoo_commands.add", ONE,
         "Adds an item to a cuckoo filter, which it creates if needed.", ITEM)
_declare("CF.ADDNX", 3, FAST_WRITE, "cuckoo_commands.addnx", ONE,
         "Adds an item unless a cuckoo filter may have it.", ITEM)
_declare("CF.INSERT", -4, WRITE, "cuckoo_commands.insert", PER_ITEM,
         "Adds items to a cuckoo filter, with options for creating it.", _option("CAPACITY"), NOCREATE,
         LISTED_ITEMS)
_declare("CF.INSERTNX", -4, WRITE, "cuckoo_commands.insertnx", PER_ITEM,
         "Adds the items that a cuckoo filter does not have.", _option("CAPACITY"), NOCREATE, LISTED_ITEMS)
_declare("CF.EXISTS", 3, FAST_READ, "cuckoo_commands.exists", ONE,
         "Returns whether a cuckoo filter may have an item.", ITEM)
_declare("CF.MEXISTS", -3, FAST_READ, "cuckoo_commands.mexists", PER_ITEM,
         "Returns which items a cuckoo filter may have.", ITEMS)
_declare("CF.COUNT", 3, FAST_READ, "cuckoo_commands.count", ONE,
         "Estimates how often a cuckoo filter has an item.", ITEM)
_declare("CF.DEL", 3, Flag.WRITE, "cuckoo_commands.delete",
         "O(1), or O(N) for N buckets if it compacts the filter",
         "Removes one occurrence of an item from a cuckoo filter.", ITEM)
_declare("CF.COMPACT", 2, Flag.WRITE, "cuckoo_commands.compact", "O(N) for N buckets",
         "Frees the spare tables of a cuckoo filter.")
_declare("CF.INFO", 2, FAST_READ, "cuckoo_commands.info", ONE, "Describes a cuckoo filter.")
_declare("CF.DEBUG", 2, FAST_READ, "cuckoo_commands.debug", ONE, "Describes a cuckoo filter in one line.")
_declare("CF.SCANDUMP", 3, READ, "cuckoo_commands.scandump", PER_BYTE,
         "Returns the next chunk of a cuckoo filter.", CURSOR)
_declare("CF.LOADCHUNK", 4, WRITE, "cuckoo_commands.loadchunk", PER_BYTE,
         "Restores a chunk of a cuckoo filter.", CURSOR, DATA)

_declare("CMS.INITBYDIM", 4, WRITE, "count_min_commands.initbydim", ONE,
         "Creates a count-min sketch of a given size.", WIDTH, DEPTH)
_declare("CMS.INITBYPROB", 4, WRITE, "count_min_commands.initbyprob", ONE,
         "Creates a count-min sketch for a given error.", Arg("error", "double"),
         Arg("probability", "double"))
_declare("CMS.INCRBY", -4, WRITE, "count_min_commands.incrby", PER_ITEM,
         "Raises the counts of items in a count-min sketch.", INCREMENTS)
_declare("CMS.QUERY", -3, READ, "count_min_commands.query", PER_ITEM,
         "Estimates the counts of items in a count-min sketch.", ITEMS)
_declare("CMS.MERGE", -4, WRITE, "count_min_commands.merge", "O(N) for N counters",
         "Stores the weighted sum of count-min sketches.", *SOURCES,
         Arg("weight", "integer", token="WEIGHTS", optional=True, multiple=True))
_declare("CMS.INFO", 2, FAST_READ, "count_min_commands.info", ONE, "Describes a count-min sketch.")

_declare("TOPK.RESERVE", -3, WRITE, "top_k_commands.reserve", "O(K)", "Creates an empty top-k sketch.",
         Arg("topk", "integer"), block("params", WIDTH, DEPTH, Arg("decay", "double"), optional=True))
_declare("TOPK.ADD", -3, WRITE, "top_k_commands.add", "O(N*K) for N items",
         "Counts items in a top-k sketch.", ITEMS)
_declare("TOPK.INCRBY", -4, WRITE, "top_k_commands.incrby", "O(N*K) for N items, plus their increments",
         "Raises the counts of items in a top-k sketch.", INCREMENTS)
_declare("TOPK.QUERY", -3, READ, "top_k_commands.query", "O(N*K) for N items",
         "Returns which items are among the top k.", ITEMS)
_declare("TOPK.COUNT", -3, READ, "top_k_commands.count", "O(N*K) for N items",
         "Estimates the counts in a top-k sketch.", ITEMS)
_declare("TOPK.LIST", -2, READ, "top_k_commands.list_items", "O(K log K)",
         "Returns the top k items.", token("WITHCOUNT", optional=True))
_declare("TOPK.INFO", 2, FAST_READ, "top_k_commands.info", ONE, "Describes a top-k sketch.")

_declare("TDIGEST.CREATE", -2, WRITE, "t_digest_commands.create", ONE,
         "Creates an empty t-digest.", _option("COMPRESSION"))
_declare("TDIGEST.RESET", 2, WRITE, "t_digest_commands.reset", ONE, "Empties a t-digest.")
_declare("TDIGEST.ADD", -3, WRITE, "t_digest_commands.add", "O(N) for N values",
         "Adds observations to a t-digest.", VALUES)
_declare("TDIGEST.MERGE", -4, WRITE, "t_digest_commands.merge", PER_CENTROID,
         "Merges t-digests into one.", *SOURCES, _option("COMPRESSION"), token("OVERRIDE", optional=True))
_declare("TDIGEST.MIN", 2, FAST_READ, "t_digest_commands.minimum", ONE,
         "Returns the smallest observation of a t-digest.")
_declare("TDIGEST.MAX", 2, FAST_READ, "t_digest_commands.maximum", ONE,
         "Returns the largest observation of a t-digest.")
_declare("TDIGEST.QUANTILE", -3, READ, "t_digest_commands.quantile", PER_CENTROID,
         "Estimates quantiles from a t-digest.", Arg("quantile", "double", multiple=True))
_declare("TDIGEST.CDF", -3, READ, "t_digest_commands.cdf", PER_CENTROID,
         "Estimates the share of observations below values.", VALUES)
_declare("TDIGEST.RANK", -3, READ, "t_digest_commands.rank", PER_CENTROID,
         "Estimates how many observations are smaller.", VALUES)
_declare("TDIGEST.REVRANK", -3, READ, "t_digest_commands.revrank", PER_CENTROID,
         "Estimates how many observations are larger.", VALUES)
_declare("TDIGEST.BYRANK", -3, READ, "t_digest_commands.byrank", PER_CENTROID,
         "Estimates observations by ascending rank.", RANKS)
_declare("TDIGEST.BYREVRANK", -3, READ, "t_digest_commands.byrevrank", PER_CENTROID,
         "Estimates observations by descending rank.", RANKS)
_declare("TDIGEST.TRIMMED_MEAN", 4, READ, "t_digest_commands.trimmed_mean", PER_CENTROID,
         "Estimates the mean between two quantiles.", Arg("low_cut_quantile", "double"),
         Arg("high_cut_quantile", "double"))
_declare("TDIGEST.INFO", 2, READ, "t_digest_commands.info", "O(N) for N centroids", "Describes a t-digest.")
# fmt: on
