"""The handlers for hashes, lists, sets and sorted sets."""

from shoal.node.dataset.native.table_layout cimport TableData

cdef TableData EMPTY  # stands in for a missing key

HANDLERS = {}

include "hashes.pxi"
include "hash_expiries.pxi"
include "lists.pxi"
include "sets.pxi"
include "sorted_sets.pxi"
include "sorted_ranges.pxi"
include "sorted_algebra.pxi"
include "blocking_pops.pxi"
include "geo.pxi"
