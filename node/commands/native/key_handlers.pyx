"""The handlers for keys of any type, and for strings."""

HANDLERS = {}

include "connection.pxi"
include "keys.pxi"
include "scan.pxi"
include "sort.pxi"
include "strings.pxi"
include "counters.pxi"
include "string_ranges.pxi"
include "bitmaps.pxi"
include "bit_ranges.pxi"
