"""All compiled handlers, by command name."""

from shoal.node.commands.native import connection, tables

HANDLERS = {
    **connection.HANDLERS,
    **tables.HANDLERS,
}
