"""Makes the nodes see the commands that a cluster client refuses by itself.

The cluster clients of redis-py and valkey-py look up a command's keys in the reply of COMMAND. They never
send a command that the emulated server does not list there, so no node could report it. After such an error,
the wrappers here ask a node for the command's keys. That runs nothing, and counts as a refusal.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import wraps
from importlib import import_module
from typing import Any

import pytest

from shoal.cli.pytest_plugin.call_sites import CLIENTS

_UNKNOWN = "command doesn't exist in"


def report_unknown_commands(config: pytest.Config) -> None:
    """Wrap the installed clients until the session ends."""
    patch = pytest.MonkeyPatch()
    config.add_cleanup(patch.undo)
    for client in CLIENTS:
        with suppress(ImportError, AttributeError):
            parser = import_module(f"{client}.cluster").CommandsParser
            patch.setattr(parser, "get_keys", _reporting(parser.get_keys))
        with suppress(ImportError, AttributeError):
            parser = import_module(f"{client}.asyncio.cluster").AsyncCommandsParser
            patch.setattr(parser, "get_keys", _reporting_async(parser.get_keys))


def _reporting(get_keys: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(get_keys)
    def wrapper(parser: Any, connection: Any, *args: Any, **kwargs: Any) -> Any:
        try:
            return get_keys(parser, connection, *args, **kwargs)
        except Exception as error:
            if _UNKNOWN in str(error):
                with suppress(Exception):
                    connection.execute_command(*_key_query(args))
            raise

    return wrapper


def _reporting_async(get_keys: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(get_keys)
    async def wrapper(parser: Any, *args: Any, **kwargs: Any) -> Any:
        try:
            return await get_keys(parser, *args, **kwargs)
        except Exception as error:
            if _UNKNOWN in str(error):
                with suppress(Exception):
                    await parser.node.execute_command(*_key_query(args))
            raise

    return wrapper


def _key_query(args: Sequence[Any]) -> tuple[Any, ...]:
    """Return COMMAND GETKEYS for a command. The clients pass a subcommand as part of the name."""
    return "COMMAND GETKEYS", *args[0].split(), *args[1:]
