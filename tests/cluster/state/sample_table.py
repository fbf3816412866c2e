"""A sample fencing table and its parts."""

from __future__ import annotations

from shoal.cluster.state.fencing_table import FencingTable, MigrationEntry, ShardEntry
from shoal.cluster.state.markers import Term
from shoal.cluster.state.voter_list import FIRST_LIST, VoterList

A, B = "a" * 40, "b" * 40
TERM, BOTH = Term(2, A), frozenset({A, B})
KEEPERS = [FIRST_LIST, VoterList(TERM, 1, (frozenset(), BOTH)), VoterList(TERM, 2, (BOTH,))]
"""Only one list has a given version."""
RECORD = FencingTable(
    {A: ShardEntry(TERM, (TERM, 17), BOTH)}, (MigrationEntry(5, 4, B, 0b1101),), 6, KEEPERS[2], TERM
)
