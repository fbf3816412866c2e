"""All compiled handlers, by command name."""

from shoal.node.commands.native import bitmaps, connection, keys, lists, sorted_sets, streams, strings, tables

HANDLERS = {
    **bitmaps.HANDLERS,
    **connection.HANDLERS,
    **keys.HANDLERS,
    **lists.HANDLERS,
    **sorted_sets.HANDLERS,
    **streams.HANDLERS,
    **strings.HANDLERS,
    **tables.HANDLERS,
}
