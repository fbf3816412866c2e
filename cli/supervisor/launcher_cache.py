"""Keeps a launcher alive while this process runs, because imports are most of a node's startup time.

A forked node inherits from the launcher what it would otherwise inherit from this process. So a launcher is
reused only while that `_Context` is unchanged. A launcher costs a little more than one node, so the first
single node in a context starts without it.
"""

from __future__ import annotations

import atexit
import os
import site
import sys
from collections.abc import Mapping, Sequence
from threading import RLock
from typing import NamedTuple

from shoal.cli.supervisor.forked_nodes import ForkedNode, Launcher
from shoal.cli.supervisor.launch import Launch
from shoal.support.processes import inheritable_state

_PER_NODE_VARIABLES = ("SHOAL_EMBEDDED", "SHOAL_SHARED_PORT", "SHOAL_PRIMARY_ENDPOINT", "PYTEST_CURRENT_TEST")
"""Variables that change often, and that nothing reads before the fork."""


class _Context(NamedTuple):
    environment: Mapping[str, str]
    process_state: Sequence[str]
    packages_changed_ns: Sequence[int]
    """When a package was last installed or removed, for each folder of packages."""


def _current_context(environment: Mapping[str, str]) -> _Context:
    folders = filter(os.path.isdir, [*site.getsitepackages(), site.getusersitepackages()])
    return _Context(
        {name: value for name, value in environment.items() if name not in _PER_NODE_VARIABLES},
        inheritable_state(),
        [os.stat(folder).st_mtime_ns for folder in folders],
    )


class LauncherCache:
    """Holds at most one launcher, for all threads."""

    def __init__(self) -> None:
        self._lock = RLock()  # greenlets would deadlock on a Lock from before gevent's patching
        self._launcher: Launcher | None = None
        self._launcher_context: _Context | None = None
        self._previous_context: _Context | None = None

    def fork_nodes(
        self, title: str, launches: Sequence[Launch], environment: Mapping[str, str]
    ) -> list[ForkedNode]:
        """Start all of the nodes by fork. Starts none if that is not worthwhile, or if it fails."""
        variables = {name: environment[name] for name in _PER_NODE_VARIABLES if name in environment}
        with self._lock:
            try:
                launcher = self._launcher_for(_current_context(environment), launches)
                return launcher.start_nodes(title, launches, variables) if launcher else []
            except OSError:
                self.close()
                return []

    def _launcher_for(self, context: _Context, launches: Sequence[Launch]) -> Launcher | None:
        """Return a launcher for this context, replacing an outdated one. None if forking would not pay."""
        is_worthwhile = len(launches) > 1 or context == self._previous_context
        self._previous_context = context
        if self._launcher is not None and context == self._launcher_context:
            return self._launcher
        if not is_worthwhile:
            return None
        self.close()
        self._launcher = Launcher(context.environment, launches[0].node_dir)
        self._launcher_context = context
        return self._launcher

    def close(self) -> None:
        """Let the launcher exit after its last node."""
        if self._launcher is not None:
            self._launcher.close()
            self._launcher = None

    def reset_after_fork(self) -> None:
        """Forget the parent's launcher in a fork of this process."""
        self._lock = RLock()  # another thread may have held it
        if self._launcher is not None:
            self._launcher.disown()
            self._launcher = None


LAUNCHER_CACHE = LauncherCache()

if sys.platform == "linux":
    atexit.register(LAUNCHER_CACHE.close)
    os.register_at_fork(after_in_child=LAUNCHER_CACHE.reset_after_fork)
