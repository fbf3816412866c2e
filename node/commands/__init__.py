"""The commands that work on data: one declaration and one plain function each.

Start with `string/get_set.py`. A handler receives a `Call` (`call.py`) and its arguments as bytes, and
returns a reply or raises `CommandError`. The `command` decorator (`registry.py`) declares it with the types
in `spec.py`. Plug-ins use the same interface.

There is one subpackage per data type, and `generic` for commands on any key. The other modules are shared
parsers and helpers, except `foreign_commands.py`, which builds on the subpackages to replay commands of
newer servers. Commands that need the server, such as CONFIG or MULTI, are in `node/server/commands`.

May import `node.persistence`, `node.dataset` and `node.resp`, but not the server.
"""
