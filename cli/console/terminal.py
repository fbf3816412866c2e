"""Safe use of the standard streams, even if one is closed, on a full disk, or not UTF-8."""

from __future__ import annotations

import getpass
import io
import os
import sys
import warnings
from contextlib import suppress

from shoal.cli.errors import CliError


def prepare_streams() -> None:
    """Make the standard streams safe to use.

    Python sets a closed stream to None, so /dev/null replaces it. Characters that the encoding lacks are
    written as escape sequences.

    With PYTHONUNBUFFERED, Python drops the rest of a write that a signal interrupts, such as that of Ctrl-Z.
    So standard output always gets a buffer, which completes the write.
    """
    if (out := sys.__stdout__) and out is sys.stdout and isinstance(out.buffer, io.FileIO):
        sys.stdout = open(out.fileno(), "w", buffering=1, encoding=out.encoding, closefd=False)  # noqa: SIM115
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, mode))  # noqa: SIM115 - open until the process ends
        stream = getattr(sys, name)
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors="backslashreplace")


def discard_output() -> None:
    """Drop unwritten standard output. Otherwise Python retries at exit and prints an error."""
    with suppress(OSError):  # the stream may have no file descriptor
        null = os.open(os.devnull, os.O_WRONLY)
        os.dup2(null, sys.stdout.fileno())
        os.close(null)


def print_stderr(text: str, *, end: str = "\n") -> None:
    """Print a notice or a prompt on standard error, ignoring failures."""
    with suppress(OSError):
        print(text, end=end, file=sys.stderr, flush=True)


def ask_password(prompt_suffix: str) -> str:
    """Read a password without showing it. Without a terminal it is read from standard input."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", getpass.GetPassWarning)  # getpass prints a warning of its own
        try:
            return getpass.getpass(f"Please input password{prompt_suffix}: ")
        except EOFError:
            raise CliError("no password was typed; type it, or give it as an option") from None
