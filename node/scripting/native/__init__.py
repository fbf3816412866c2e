"""A binary Lua module: the fast paths of `redis.call` and the libraries in `lua/`. Start with `lua.pxd`.

Each fast path is a twin of code in Lua, and must be kept equal to it. So add none: write a library in Lua.
"""
