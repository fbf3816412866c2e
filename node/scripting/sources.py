"""The Lua code of the sandbox."""

from importlib.machinery import SourceFileLoader

FILES = (
    "base",
    "bit",
    "cjson",
    "cmsgpack",
    "compiling",
    "coroutine",
    "debugger",
    "deprecated",
    "errors",
    "functions",
    "math",
    "patterns",
    "readonly",
    "redis",
    "replies",
    "running",
    "string",
    "struct",
    "table",
    "watch",
)
"""The modules that `lua/sandbox.lua` assembles."""
_FOLDER = __file__.rpartition("/")[0] + "/lua"
_loader = SourceFileLoader(__name__, __file__)  # `pkgutil.get_data` would add milliseconds to each start
SOURCES = {name: _loader.get_data(f"{_FOLDER}/{name}.lua") for name in (*FILES, "sandbox")}
"""Read at the start, because the installation may have changed by the time of the first script."""
