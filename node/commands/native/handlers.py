"""All compiled handlers, by command name."""

from shoal.node.commands.native import connection, lists, sorted_sets, streams, tables

HANDLERS = {
    **connection.HANDLERS,
    **lists.HANDLERS,
    **sorted_sets.HANDLERS,
    **streams.HANDLERS,
    **tables.HANDLERS,
}
