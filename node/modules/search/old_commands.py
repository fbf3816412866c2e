"""The commands of RediSearch 1 that clients still have. Replicas and the AOF get their modern forms."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from shoal.node.modules.search.aggregation.expressions import parse_expression
from shoal.node.modules.search.cluster.spreading import ft_dropindex
from shoal.node.modules.search.declarations import MAX_AGGREGATE_MEMORY, MAX_TIMEOUT
from shoal.node.modules.search.documents import read_document
from shoal.node.modules.search.schema import special_fields
from shoal.node.modules.search.schema.catalog import Catalog, Entry, check_built, named_entry
from shoal.node.modules.search.schema.definition import LANGUAGES, NUMERIC, Definition
from shoal.node.modules.search.schema.dropping import delete_document
from shoal.node.modules.search.words import MISSING, Words, shown, to_number
from shoal.plugin import OK, Budget, Call, CommandError, HashValue, Reply, Status, new_hash


def _only_option(command: str, options: tuple[bytes, ...]) -> bytes:
    """Return a command's optional argument in upper case, or an empty word. More than one is an error."""
    if len(options) > 1:
        raise CommandError(f"ERR wrong number of arguments for '{command}' command")
    return options[0].upper() if options else b""


def ft_drop(call: Call, name: bytes, *options: bytes) -> Reply:
    """Drop an index, and its documents unless KEEPDOCS is given.

    An unknown option is an error. Redis ignores it, so that a mistyped KEEPDOCS deletes the documents there.
    """
    option = _only_option("FT.DROP", options)
    if option in (b"KEEPDOCS", b"_FORCEKEEPDOCS"):
        # Without an option, a TEMPORARY index would take its documents along.
        return ft_dropindex(call, name, b"_FORCEKEEPDOCS")
    return ft_dropindex(call, name, option or b"DD")


def ft_drop_if_present(call: Call, name: bytes, *options: bytes) -> Reply:
    _only_option("FT._DROPIFX", options)
    return OK if call.module_data(Catalog).find(call, name) is None else ft_drop(call, name, *options)


def ft_del(call: Call, name: bytes, key: bytes, *options: bytes) -> Reply:
    """Delete a document's key, and return 1 if it existed. The index must exist, but need not list it."""
    _only_option("FT.DEL", options)  # DD makes no difference
    named_entry(call, name)
    return int(delete_document(call, call.db, key))


def ft_get(call: Call, name: bytes, key: bytes) -> Reply:
    return _content(call, named_entry(call, name), key)


def ft_mget(call: Call, name: bytes, *keys: bytes) -> Reply:
    entry = named_entry(call, name)
    contents = {key: _content(call, entry, key) for key in dict.fromkeys(keys)}
    reply = [contents[key] for key in keys]  # a key may be repeated, so the data does not bound it
    # A reply beyond the client's output limit disconnects it, so the None is never sent.
    return reply if call.may_answer_with(sum(map(len, filter(None, reply)))) else None


def _content(call: Call, entry: Entry, key: bytes) -> list[bytes] | None:
    """Return a document's alternating names and values, or None if the index does not have it.

    The fields for its score, language and payload are left out.
    """
    check_built(call, entry)
    definition = entry.definition
    is_indexed = key in call.db.index_of(entry).ids
    document = read_document(call.db, key, definition.is_json) if is_indexed else None
    if document is None:
        return None
    hidden = definition.score_field, definition.language_field, definition.payload_field
    words = iter(document.everything(False))
    return [word for pair in zip(words, words, strict=True) if pair[0] not in hidden for word in pair]


# --- FT.ADD ----------------------------------------------------------------------------------------


@dataclass
class _Addition:
    """The parsed arguments of FT.ADD."""

    switches: set[bytes] = field(default_factory=set)
    special: dict[bytes, bytes] = field(default_factory=dict)
    """The score, language and payload that are to be stored."""
    condition: bytes | None = None
    """The expression of IF."""
    pairs: tuple[bytes, ...] = ()
    """The alternating names and values after FIELDS."""


def _parse_addition(score: bytes, arguments: tuple[bytes, ...]) -> _Addition:
    """Parse FT.ADD's score, and the options and fields that follow it."""
    addition = _Addition()
    words = Words(arguments)
    number = to_number(score)
    if number is None:
        raise CommandError("Could not parse document score")
    if not 0 <= number <= 1:
        raise CommandError("Score must be between 0 and 1")
    while (keyword := words.keyword()) != b"FIELDS":
        if keyword in (b"REPLACE", b"PARTIAL", b"NOCREATE"):
            addition.switches.add(keyword)
        elif not keyword:
            raise CommandError("No field list found")
        elif keyword not in (b"LANGUAGE", b"PAYLOAD", b"IF"):
            raise CommandError(f"Unknown keyword `{shown(words.previous())}` provided")
        elif not words:
            raise CommandError(f"{keyword.decode()}: {MISSING}")
        else:
            addition.special[keyword] = words.take("FT.ADD")
    if len(words) % 2:
        raise CommandError("Fields must be specified in FIELD VALUE pairs")
    if addition.special.get(b"LANGUAGE", b"english").lower() not in LANGUAGES:
        raise CommandError("Unsupported language")
    # A score of 1 is not stored, except with PARTIAL, where the hash may still have an older one.
    if number != 1 or b"PARTIAL" in addition.switches:
        addition.special[b"SCORE"] = score
    addition.condition = addition.special.pop(b"IF", None)
    addition.pairs = arguments[words.position :]
    return addition


def ft_add(call: Call, name: bytes, key: bytes, score: bytes, *arguments: bytes) -> Reply:
    """Write a document as a hash, which is propagated as HSET.

    An existing one needs REPLACE, and must satisfy any IF. It is deleted first, unless PARTIAL is given.
    """
    addition = _parse_addition(score, arguments)
    db = call.db
    entry = named_entry(call, name, "Unknown index name")
    if entry.definition.is_json:
        raise CommandError("FT.ADD needs an index of hashes")
    if not isinstance(present := db.peek(key), HashValue | None):
        raise CommandError("Invalid Redis key")
    if present is None or (old := db.read_hash(key)) is None:
        if b"NOCREATE" in addition.switches:
            raise CommandError("Document does not exist", is_conflict=True)
    elif b"REPLACE" not in addition.switches:
        raise CommandError("Document already exists", is_conflict=True)
    elif addition.condition is not None and not _holds(call, addition.condition, entry.definition, old):
        return Status(b"NOADD")
    # This may add a field such as `__score` to the index, or fail. So it precedes the deletion.
    pairs = *addition.pairs, *special_fields.pairs_for(call, entry, addition.special)
    if b"PARTIAL" not in addition.switches:
        delete_document(call, call.db, key)
    if pairs:
        if (value := db.change_hash(key, pairs)) is None:
            db.set(key, value := new_hash())
        value.put_pairs(pairs)
        db.changed(key, "hset", len(pairs) // 2)
        call.propagate(b"HSET", key, *pairs)
    return OK


class _StrictRow(dict[bytes, Any]):
    """Notes whether an expression has used a value that the document lacks."""

    has_missed = False

    def get(self, name: bytes, default: Any = None, /) -> Any:
        self.has_missed |= name not in self
        return super().get(name, default)


def _holds(call: Call, condition: bytes, definition: Definition, old: HashValue) -> bool:
    """Evaluate FT.ADD's IF for the existing hash. It is false if it uses a field that the hash lacks."""
    expression = parse_expression(condition)
    row = _StrictRow()
    budget = Budget.for_read(call, timeout_ms=MAX_TIMEOUT(call), size=MAX_AGGREGATE_MEMORY(call))
    for name in expression.names:
        if (known := definition.by_name.get(name)) is None:
            raise CommandError(f"Property `{shown(name)}` not loaded nor in pipeline")
        if (text := old.get(known.path)) is not None:
            row[name] = to_number(text) if known.kind == NUMERIC else text
    return bool(expression.evaluate(row, budget)) and not row.has_missed
