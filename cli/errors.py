"""The errors that end a command with a message instead of a traceback."""

from __future__ import annotations

from collections.abc import Sequence


class CliError(Exception):
    """What went wrong and what to do next, in one line; the command exits with status 1.

    `details` are further lines to show below, such as the end of a log.
    """

    def __init__(self, text: str, details: Sequence[str] = ()) -> None:
        super().__init__(text)
        self.details = details


class UnavailableError(CliError):
    """A possibly temporary failure: a required node is unreachable, or the cluster is down."""


class ConnectionLostError(UnavailableError):
    """A server could not be reached, went away, or did not answer in time."""


class MoveCancelledError(CliError):
    """Another client has cancelled a move of slots."""


class NotInClusterModeError(CliError):
    """A command that needs a cluster was given a standalone server."""


class OutputError(CliError):
    """The report cannot be printed. A broken pipe is normal and is not reported."""

    def __init__(self, problem: OSError) -> None:
        super().__init__(f"cannot print the report: {problem.strerror}")
        self.is_broken_pipe = isinstance(problem, BrokenPipeError)


class ReplyError(CliError):
    """A server answered with an error. `str()` is its text, such as `ERR Unknown node 1234`."""

    @property
    def code(self) -> str:
        """The error code, which is the first word."""
        return str(self).partition(" ")[0]
