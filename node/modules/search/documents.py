"""One view of hashes and JSON values, for indexing them and for replies."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol, TypeAlias

from shoal.node.modules.json import api as json
from shoal.node.modules.search.schema.definition import GEOSHAPE, NUMERIC, Definition, Field
from shoal.node.modules.search.words import exact, shown, to_number
from shoal.plugin import CommandError, Database, HashValue

Scalar: TypeAlias = bytes | float | None

_BOOLEANS = {True: b"true", False: b"false"}


class IndexingError(Exception):
    """A field has a value that its type does not allow, so the document is not indexed."""

    def __init__(self, field: Field, reason: str) -> None:
        super().__init__(reason)
        self.field = field


class Document(Protocol):
    """Reads the values of a hash or a JSON document.

    The methods that take a field return its values, which may be none, or raise `IndexingError`.
    """

    def has(self, path: bytes) -> bool: ...
    def strings(self, field: Field) -> Sequence[bytes]: ...
    def tags(self, field: Field) -> Sequence[bytes]: ...
    def numbers(self, field: Field) -> tuple[float, ...]: ...
    def vectors(self, field: Field) -> Sequence[bytes | list[Any]]: ...

    def first(self, path: bytes) -> Scalar:
        """Return the first value at a path, or None. An array or object is returned as JSON text."""

    def text(self, path: bytes, as_array: bool) -> bytes | None:
        """Return what a reply shows for a path, or None. `as_array` is for dialect 3."""

    def everything(self, as_array: bool) -> list[bytes]:
        """Return alternating names and values."""


class HashDocument:
    """A hash as a `Document`. A path is the name of a field, and has at most one value."""

    __slots__ = ("_hash",)

    def __init__(self, value: HashValue) -> None:
        self._hash = value

    def has(self, path: bytes) -> bool:
        return path in self._hash

    def strings(self, field: Field) -> Sequence[bytes]:
        text = self._hash.get(field.path)
        return () if text is None else (text,)

    tags = vectors = strings

    def numbers(self, field: Field) -> tuple[float, ...]:
        """Return the field's number, or nothing if it is missing. Raises `IndexingError` for other text."""
        text = self._hash.get(field.path)
        if text is None:
            return ()
        number = to_number(text)
        if number is None:
            raise IndexingError(field, f"Invalid numeric value: '{shown(text)}'")
        return (number,)

    def first(self, path: bytes) -> Scalar:
        return self._hash.get(path)

    def text(self, path: bytes, as_array: bool) -> bytes | None:
        return self._hash.get(path)

    def everything(self, as_array: bool) -> list[bytes]:
        return list(self._hash.flattened())


def json_path(text: bytes) -> json.Path | None:
    """Parse a JSON path. Returns None for an invalid one."""
    try:
        return json.parse_path(text)
    except CommandError:
        return None


def usual_path(text: bytes) -> bytes:
    """Return the path with `$kind` spelled as `$.kind`, which is how search reads it.

    To the JSON commands, `$kind` is a member whose name has the dollar.
    """
    return b"$." + text[1:] if text[:1] == b"$" and text[1:2] not in (b"", b".", b"[") else text


def source_of(definition: Definition, name: bytes) -> tuple[bytes, bool] | None:
    """Return the path that RETURN or LOAD means by a name, if any, and whether it has a number."""
    if field := definition.by_name.get(name):
        return field.path, field.kind == NUMERIC
    if not definition.is_json:
        return name, False
    return (usual_path(name), False) if name.startswith(b"$") else None


class JsonDocument:
    """A JSON value as a `Document`."""

    __slots__ = ("_root",)

    def __init__(self, value: json.Document) -> None:
        self._root = value.root()

    def head(self, path: bytes) -> tuple[Scalar, bool]:
        """Like `first`, but looks into an array. Also returns whether that value is all that the path has."""
        matches = self._matches(path)
        if matches and type(matches[0]) is list:
            return _scalar(matches[0]), False
        return _scalar(matches), len(matches) == 1

    def _matches(self, text: bytes) -> list[Any]:
        path = json_path(text)
        return [] if path is None else path.values(self._root)

    def _elements(self, field: Field) -> list[Any]:
        """Return a field's values: the elements of one array, or else all matches. Nulls are skipped."""
        matches = self._matches(field.path)
        if len(matches) == 1 and type(matches[0]) is list:
            matches = matches[0]
        return [match for match in matches if match is not None]

    def has(self, path: bytes) -> bool:
        return bool(self._matches(path))

    def strings(self, field: Field) -> Sequence[bytes]:
        return [_string(field, element) for element in self._elements(field)]

    def tags(self, field: Field) -> Sequence[bytes]:
        elements = self._elements(field)
        return [_BOOLEANS[each] if type(each) is bool else _string(field, each) for each in elements]

    def numbers(self, field: Field) -> tuple[float, ...]:
        """Return the field's values as floats. Raises `IndexingError` if one is not a JSON number."""
        elements = self._elements(field)
        for element in elements:
            if type(element) not in (int, float):
                raise _wrong_type(field, element)
        return tuple(map(float, elements))

    def vectors(self, field: Field) -> Sequence[bytes | list[Any]]:
        """Return the arrays at the field's path. Raises `IndexingError` unless each has only numbers."""
        matches = [match for match in self._matches(field.path) if match is not None]
        for match in matches:
            if type(match) is not list:
                raise _wrong_type(field, match)
            if not {int, float}.issuperset(map(type, match)):
                wrong = next(at for at, each in enumerate(match) if type(each) not in (int, float))
                raise IndexingError(field, f"Invalid vector element at index {wrong}")
        return matches

    def first(self, path: bytes) -> Scalar:
        return _scalar(self._matches(path))

    def text(self, path: bytes, as_array: bool) -> bytes | None:
        """Return what a reply shows for a path, or None if nothing matches.

        With `as_array`, that is a JSON array of all matches. Otherwise it is the first match: a string
        without its quotes, a number, or the JSON text of an array or object.
        """
        parsed = json_path(path)
        texts = [] if parsed is None else parsed.texts(self._root)
        if as_array and texts:
            return b"[%s]" % b",".join(texts)
        if not texts or texts[0][0] in b"[{":
            return texts[0] if texts else None
        if texts[0].removeprefix(b"-").isdigit():
            return texts[0]  # a float would round a large integer
        first = self.first(path)
        return exact(first) if isinstance(first, float) else first

    def everything(self, as_array: bool) -> list[bytes]:
        text = bytes(self._root)
        return [b"$", b"[%s]" % text if as_array else text]


def _scalar(matches: list[Any]) -> Scalar:
    """Return the first match as bytes or a float, an array or object as JSON text, or else None."""
    if not matches or matches[0] is None:
        return None
    first = matches[0]
    if isinstance(first, str):
        return _encoded(first)
    return float(first) if isinstance(first, int | float) else json.to_text(first)


def _encoded(text: str) -> bytes:
    return text.encode(errors="surrogatepass")


def _string(field: Field, element: object) -> bytes:
    if not isinstance(element, str):
        raise _wrong_type(field, element)
    return _encoded(element)


def _wrong_type(field: Field, element: object) -> IndexingError:
    """Return the error for a JSON value whose type does not suit its field."""
    if isinstance(element, str):
        reason = "String type can represent only TEXT, TAG, GEO or GEOMETRY field"
    elif isinstance(element, bool):
        reason = "Boolean type can be represent only TAG field"
    elif isinstance(element, int | float):
        reason = "Numeric type can represent only NUMERIC field"
    elif isinstance(element, dict) and field.kind != GEOSHAPE:
        reason = "Object type can represent only GEOMETRY fields"
    else:
        reason = f"An array or object cannot represent a {field.kind.decode()} field"
    return IndexingError(field, f"Invalid JSON type: {reason}")


def read_document(db: Database, key: bytes, is_json: bool) -> Document | None:
    """Read an indexed key. It is gone if its last fields have just expired."""
    if is_json:
        value = db.read_as(key, json.Document)
        return None if value is None else JsonDocument(value)
    fields: Any = db.view_hash(key)
    return None if fields is None else HashDocument(fields)


def stored_document(db: Database, key: bytes) -> Document:
    """Look at an indexed key without counting an access. Unlike a read, this never changes an index."""
    return as_document(db.stored(key))


def as_document(value: object) -> Document:
    if isinstance(value, HashValue):
        return HashDocument(value)
    assert isinstance(value, json.Document)
    return JsonDocument(value)
