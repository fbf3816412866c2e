"""All compiled handlers, by command name."""

from shoal.node.commands.native import (
    bit_ranges,
    bitmaps,
    connection,
    geo,
    hashes_and_sets,
    keys,
    lists,
    sorted_sets,
    stream_reads,
    streams,
    strings,
)

HANDLERS = {
    **bit_ranges.HANDLERS,
    **bitmaps.HANDLERS,
    **connection.HANDLERS,
    **geo.HANDLERS,
    **hashes_and_sets.HANDLERS,
    **keys.HANDLERS,
    **lists.HANDLERS,
    **sorted_sets.HANDLERS,
    **stream_reads.HANDLERS,
    **streams.HANDLERS,
    **strings.HANDLERS,
}
