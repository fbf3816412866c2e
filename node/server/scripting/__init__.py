"""Runs Lua scripts and functions inside a server. The sandboxed interpreter is in `node/scripting`.

- `scripts` compiles, runs and kills scripts. Start there.
- `script_cache` and `functions` store compiled scripts and libraries.
- `script_run` is the record of the running script, and `checks` takes it through the gates.
- `script_api` answers the interpreter's callbacks, and `calls` implements `redis.call`.
- `suspension` lets the node answer other clients during a long script.
- `debugger` implements SCRIPT DEBUG.

These modules run commands through the `CommandRunner`. They import neither `Server` nor the dispatcher.
"""
