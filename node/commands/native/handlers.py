"""All compiled handlers, by command name."""

from shoal.node.commands.native import connection

HANDLERS = {
    **connection.HANDLERS,
}
