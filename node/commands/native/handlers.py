"""All compiled handlers, by command name."""

from shoal.node.commands.native import (
    bit_ranges,
    bitmaps,
    connection,
    keys,
    lists,
    places,
    sorted_sets,
    stream_reads,
    streams,
    strings,
    tables,
)

HANDLERS = {
    **bit_ranges.HANDLERS,
    **bitmaps.HANDLERS,
    **connection.HANDLERS,
    **keys.HANDLERS,
    **lists.HANDLERS,
    **places.HANDLERS,
    **sorted_sets.HANDLERS,
    **stream_reads.HANDLERS,
    **streams.HANDLERS,
    **strings.HANDLERS,
    **tables.HANDLERS,
}
