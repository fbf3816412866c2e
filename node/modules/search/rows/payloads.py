"""The scorer HAMMING, which compares the PAYLOAD of a query with that of each match."""

from __future__ import annotations

import numpy as np

from shoal.node.modules.search.documents import stored_document
from shoal.node.modules.search.index.parts import Ids, Numbers
from shoal.node.modules.search.index.search_index import SearchIndex
from shoal.plugin import Budget, Database


def hamming_scores(db: Database, index: SearchIndex, ids: Ids, payload: bytes, budget: Budget) -> Numbers:
    """Return 1 / (1 + the bits that differ), or 0 for a payload of another length."""
    scores = np.zeros(len(ids))
    path = index.definition.payload_field
    bits = int.from_bytes(payload)
    if path is None or not payload:
        return scores
    for number, id_ in enumerate(ids.tolist()):
        budget.spend(2, len(payload))
        other = stored_document(db, index.keys[id_]).text(path, False) or b""
        if len(other) == len(payload):
            scores[number] = 1 / (1 + (int.from_bytes(other) ^ bits).bit_count())
    return scores
