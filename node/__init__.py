"""One Shoal server, from its sockets to its data. Each package imports only those below it.

runtime/      sockets, files, clocks and trio; the only package with side effects
server/       a server without I/O: clients, dispatch, replication, configuration
commands/     one declared function per data command
persistence/  the RDB, DUMP and AOF formats
replication/  the PSYNC protocol and the replication backlog
scripting/    the Lua sandbox
dataset/      keys, values and expiry
resp/         the client protocol

`modules/` has JSON, search and the other types of Redis 8. They are written like plug-ins.

Start with `runtime/startup.py`, or follow one of the paths in ARCHITECTURE.md.
"""
