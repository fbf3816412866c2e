"""The fields in which FT.ADD stores a document's score, language and payload.

As in Redis, an index that names no such field gets one when it is first needed. One that is spread over the
shards of a cluster does not: two shards could extend the definition at once, and only one change would win.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from shoal.node.modules.search.schema.catalog import Catalog, Entry, is_spread
from shoal.node.modules.search.schema.defining import extend_index
from shoal.node.modules.search.schema.dropping import CARRIER
from shoal.node.modules.search.words import Words
from shoal.plugin import OK, Call, CommandError, Reply

ADD_FIELD = b"_ADDFIELD"
_ATTRIBUTES = {b"SCORE": "score_field", b"LANGUAGE": "language_field", b"PAYLOAD": "payload_field"}


def pairs_for(call: Call, entry: Entry, values: Mapping[bytes, bytes]) -> list[bytes]:
    """Return the alternating names and values that store a score, language and payload in the hash.

    `values` has them by their role, such as SCORE. An index without a field for a role gets one, unless it is
    spread over shards. There, only the default score is accepted.
    """
    pairs: list[bytes] = []
    for role, attribute in _ATTRIBUTES.items():
        if role not in values:
            continue
        if getattr(entry.definition, attribute) is None:
            if not is_spread(call):
                _add_field(call, entry, role)
            elif role == b"SCORE" and float(values[role]) == entry.definition.score:
                continue
            else:
                raise CommandError(f"In a cluster, this needs an index with {attribute.upper()}")
        pairs += getattr(entry.definition, attribute), values[role]
    return pairs


def _add_field(call: Call, entry: Entry, role: bytes) -> None:
    """Give an index the default field for a role, such as `__score`, and propagate that."""
    added: dict[str, Any] = {_ATTRIBUTES[role]: b"__" + role.lower()}
    extend_index(call, entry, replace(entry.definition, **added), reads_keys=False)
    call.propagate_data(*CARRIER, ADD_FIELD, entry.definition.name, role)


def follow(call: Call, words: Words) -> Reply:
    """Give an index the field that the primary has added. `words` are the index and the role.

    It arrives as the option `ADD_FIELD` of `CARRIER`.
    """
    if entry := call.module_data(Catalog).entries.get(words.take("the index")):
        _add_field(call, entry, words.choice("the field", list(_ATTRIBUTES)))
    return OK
