"""The compiled part of the bridge to Lua. `node/server/native/scripts.pyx` uses it."""
