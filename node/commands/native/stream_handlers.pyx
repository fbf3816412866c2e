"""The handlers for streams."""

HANDLERS = {}

include "streams.pxi"
include "stream_reads.pxi"
include "stream_groups.pxi"
include "stream_claims.pxi"
include "stream_info.pxi"
