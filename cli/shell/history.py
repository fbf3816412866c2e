"""The lines that were typed in earlier sessions. A line that may contain a password is never kept.

The file has one line for each entry, like redis-cli's, so both programs can share it.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from itertools import dropwhile
from pathlib import Path

from shoal.cli.atomic_files import replace_file
from shoal.node.resp.inline import UnbalancedQuotes, split_words

MAX_LINE_BYTES = 4096
MAX_FILE_BYTES = 256 * 1024
"""Above this size, the older half is dropped."""

_MODE = 0o600
_REPEAT_COUNT = re.compile(rb"[-+]?\d+")
_SECRET_WORD = re.compile(rb"auth|pass|secret|(master|primary)user")
_URL_WITH_LOGIN = re.compile(rb"://[^/]*@")
_ALWAYS_SECRET = {b"shared-sync", b"redis-cli", b"valkey-cli", b"shoal"}
"""The last three start command lines that were pasted by mistake."""
_NAME_THEIR_SECRETS = {b"cluster", b"config", b"ft.config", b"migrate", b"module", b"sentinel"}
"""In these commands, a secret follows a word such as AUTH2, requirepass or auth-pass."""


def may_keep(line: bytes) -> bool:
    """Whether a line may enter the history. One that cannot be parsed may hide anything."""
    try:
        words = split_words(line)
    except UnbalancedQuotes:
        return False
    return bool(words) and len(line) <= MAX_LINE_BYTES and not _has_secret([word.lower() for word in words])


def _has_secret(words: list[bytes]) -> bool:
    """Whether a command may have a secret, even if its syntax is wrong. The words are in lower case."""
    match list(dropwhile(_REPEAT_COUNT.fullmatch, words)):
        case [b"acl", b"setuser", *_]:
            return True
        case [b"acl", b"dryrun", _, *inner] | [b"command", b"getkeys" | b"getkeysandflags", *inner]:
            return _has_secret(inner)
        case [b"hello", _, *options]:
            return bool(options) and options[:-1] != [b"setname"]
        case [b"hello", version]:
            return not version.isdigit()
        case [b"config", b"get", *_]:
            return False
        case [name, *arguments]:
            if name in _ALWAYS_SECRET or _SECRET_WORD.search(name):
                return True
            if name in _NAME_THEIR_SECRETS and any(map(_SECRET_WORD.search, arguments)):
                return True
    return any(map(_URL_WITH_LOGIN.search, words))


class HistoryFile:
    """The file that REDISCLI_HISTFILE names, or ~/.shoal_history. Several sessions may append to it.

    A device such as /dev/null turns the history off. So does a file that cannot be written, or made private.
    """

    def __init__(self) -> None:
        name = os.environ.get("REDISCLI_HISTFILE") or os.path.expanduser("~/.shoal_history")
        self._path = Path(os.path.realpath(name))

    def read(self, max_bytes: int = MAX_FILE_BYTES) -> list[bytes]:
        """Return the last lines that fit into this size, oldest first."""
        with suppress(OSError):
            if self._path.is_file():
                with self._path.open("rb") as file:
                    start = file.seek(max(self._path.stat().st_size - max_bytes, 0))
                    lines = file.read(max_bytes).splitlines()
                return lines[1:] if start else lines  # the first may be cut off
        return []

    def append(self, line: bytes) -> None:
        with suppress(OSError):
            if self._path.exists() and not self._path.is_file():
                return
            with open(os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, _MODE), "ab") as file:
                self._path.chmod(_MODE)
                file.write(line + b"\n")
            if self._path.stat().st_size > MAX_FILE_BYTES:
                replace_file(self._path, b"\n".join([*self.read(MAX_FILE_BYTES // 2), b""]), _MODE)
