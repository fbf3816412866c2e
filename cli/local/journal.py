"""Records what a command has set out to do, so that the same command can finish it after a kill.

The cluster alone cannot tell whether "move 100 slots" or "fail this node over" is a new request, or the
repetition of an interrupted one. So a command saves its decision before its first change, and deletes it
after its last. A journal is only a hint: its reader checks it against the cluster.

Some time after the interruption, the same words are a new request, such as the next run of a daily job. So
a journal expires, and any command that reads one deletes all that have.
"""

from __future__ import annotations

import hashlib
import os
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, TypeVar

import trio

from shoal.cli.atomic_files import PRIVATE_FILE
from shoal.cli.console.terminal import print_stderr
from shoal.cli.errors import CliError
from shoal.cli.json_files import read_json, write_json
from shoal.cli.local.state import PRIVATE, default_root

Decision = TypeVar("Decision")

LIFETIME_SECONDS = 3600
_RENEWAL_SECONDS = 60


class Journal:
    """The latest unfinished request of one kind to a set of nodes. A later one replaces it."""

    def __init__(self, kind: str, node_ids: Iterable[str], request: str = "") -> None:
        digest = hashlib.sha256(",".join(sorted(node_ids)).encode()).hexdigest()
        self._name = f"{kind}-{digest[:32]}.json"
        self._request = request

    def read(self, interpret: Callable[[Any], Decision]) -> Decision | None:
        """Return the decision of an unfinished run of this request. A damaged file counts as none."""

        def interpret_own(saved: Any) -> Decision | None:
            return interpret(saved["decision"]) if saved["request"] == self._request else None

        try:
            _delete_expired()
            path = _folder() / self._name
            # An expired file stays if the folder is read-only.
            return None if _is_expired(path) else read_json(path, interpret_own)
        except (CliError, OSError, ValueError):
            return None

    def save(self, decision: object) -> None:
        """Save a decision as JSON. If that fails, as in a read-only container, the command goes on."""
        try:
            _folder().mkdir(PRIVATE, parents=True, exist_ok=True)
            write_json(_folder() / self._name, {"request": self._request, "decision": decision}, PRIVATE_FILE)
        except (CliError, OSError):
            print_stderr(
                "Cannot keep a journal, so after an interruption this command would start over. "
                "Set XDG_STATE_HOME to a writable folder."
            )

    @contextmanager
    def kept_alive(self) -> Iterator[None]:
        """Keep the journal from expiring during work that may take hours."""
        scope = trio.CancelScope()

        async def renew() -> None:
            with scope:
                while True:
                    await trio.sleep(_RENEWAL_SECONDS)
                    with suppress(CliError, OSError):
                        os.utime(_folder() / self._name)

        # In a nursery, Ctrl-C could reach this task, and cancel the work before it has closed its slots.
        trio.lowlevel.spawn_system_task(renew)
        try:
            yield
        finally:
            scope.cancel()

    def delete(self) -> None:
        with suppress(CliError, OSError):
            (_folder() / self._name).unlink()


def _is_expired(path: Path) -> bool:
    """Whether a journal is too old. One from far in the future was written before the clock was set back."""
    return abs(time.time() - path.stat().st_mtime) > LIFETIME_SECONDS


def _delete_expired() -> None:
    for path in _folder().glob("*.json"):
        with suppress(OSError):  # another command may have deleted it
            if _is_expired(path):
                path.unlink()


def _folder() -> Path:
    return default_root().with_name("shoal-journals")
