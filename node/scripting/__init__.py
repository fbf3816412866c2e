"""The sandboxed Lua interpreter. `node/server/scripting` connects it to clients and commands.

- `interpreter.py`: compiles and runs scripts and functions. Start here.
- `lua/`: the environment that scripts see, assembled by `lua/sandbox.lua`.
- `conversion.py`: replies to Lua values and back. `native/` does the same for the common cases.
- `shebang.py`, `library_header.py`: the first line of a script or library.
- `bounded_scripts.py`, `tail_calls.py`: analyzing and patching bytecode.
- `numbers.py`, `lrand48.py`: bit operations and random numbers for the Lua libraries.

May import only `node.resp`.
"""
