"""All compiled handlers, by command name.

Each of the three modules includes several files, which share its names. As modules of their own, they would
take twice as long to build, because each would translate the same headers again.
"""

from shoal.node.commands.native import collection_handlers, key_handlers, stream_handlers

HANDLERS = collection_handlers.HANDLERS | key_handlers.HANDLERS | stream_handlers.HANDLERS
