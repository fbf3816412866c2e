"""A binary Lua module: the fast paths of `redis.call` and the libraries in `lua/`. Start with `lua.pxd`."""
