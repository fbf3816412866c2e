"""Keep the passwords of a command line out of what the tool prints. No I/O.

A message may quote any argument, and a mistake can put a password into any. So messages are filtered where
they are printed.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from difflib import get_close_matches
from itertools import pairwise

from shoal.cli.network.addresses import HIDDEN_PASSWORD

_SERVER_URL = re.compile(r"(?i)(red|valkey|unix|sentinel)[\w+]*:/")
_URL_LOGIN = re.compile(r":/+(.+)@", re.DOTALL)
_URL_WITHOUT_HOST = re.compile(r"://[^:/@\[]*(:(?![0-9]*(?:$|[/?#,\s]))[^@]+)$")
_BARE_LOGIN = re.compile(r"[^:]*:(?![0-9]+@[0-9]+$)(.+@)", re.DOTALL)
_PARAMETER = re.compile(r"(?i)password=[^&]+")
_PASSWORD_OPTION = re.compile(r"(?i)-a|--pa?|--?[\w-]*(pas|pw|auth|secret|token)[\w-]*")
_ECHOED_LOGIN = re.compile(
    r"(?i)(unknown command ['`](?:AUTH|HELLO|MIGRATE|-[\w-]+)['`]), with args .*['`],? ?"
)
"""A server that lacks a command repeats its arguments."""
_LOGIN_OPTIONS = ("-a", "--pass", "--password")
"""After the address, these become words of the command."""
_BEFORE_PASSWORD = re.compile(r"(?i)auth2?|requirepass|\w+auth|[\w-]+-pass(word)?")


class PasswordFilter:
    """Hides the passwords that some arguments contain, wherever a text repeats them."""

    def __init__(self, arguments: Sequence[str] = ()) -> None:
        self._arguments = arguments
        self._urls = [argument for argument in arguments if _SERVER_URL.search(argument)]

    def hide(self, text: str) -> str:
        """Hide the passwords in the URLs of servers. Another URL may be a key or a pattern."""
        return _ECHOED_LOGIN.sub(r"\1", _hide_urls(text, self._urls))

    def hide_in_usage_error(self, text: str) -> str:
        """Hide all that may be meant as a password, because the parser may have misread any word."""
        for word in _possible_passwords(self._arguments):
            for spelling in _spellings(word):
                text = re.sub(rf"(?<![^\s'\"=]){re.escape(spelling)}(?![^\s'\";])", HIDDEN_PASSWORD, text)
        return _hide_urls(text, self._arguments)


def _hide_urls(text: str, arguments: Sequence[str]) -> str:
    for argument in arguments:
        for secret, shown in _secrets_in(argument):
            for spelling in _spellings(secret):
                text = text.replace(spelling, shown)
    return text


def _secrets_in(argument: str) -> Iterator[tuple[str, str]]:
    """Yield each part of an argument that holds a password, and what to show in its place."""
    for url in re.split(r",\s*(?=[\w+]+://)", argument):
        if login := _URL_LOGIN.search(url):
            yield f"/{login[1]}@", f"/{HIDDEN_PASSWORD}@"
        elif cut := _URL_WITHOUT_HOST.search(url):
            yield cut[1], f":{HIDDEN_PASSWORD}"
        for parameter in _PARAMETER.findall(url):
            yield parameter, f"password={HIDDEN_PASSWORD}"


def _possible_passwords(arguments: Sequence[str]) -> Iterator[str]:
    for argument, following in pairwise([*arguments, ""]):
        name, is_joined, value = argument.partition("=")
        if _is_password_option(name):
            if is_joined or not following.startswith("--"):
                yield from filter(None, [value if is_joined else following])
        elif argument.startswith("-a"):
            yield from (argument, argument[2:])
        elif "://" not in argument and _BARE_LOGIN.match(argument):
            yield from (argument, value or argument)


def _is_password_option(name: str) -> bool:
    is_misspelled = name.startswith("-") and get_close_matches(name, ["--password", "--pass"], cutoff=0.8)
    return bool(_PASSWORD_OPTION.fullmatch(name) or is_misspelled)


def _spellings(text: str) -> list[str]:
    """Return a text as messages may write it: plain, quoted, in JSON, or as a part of a path."""
    quoted = (repr(text)[1:-1], repr(f'{text}"')[1:-2], json.dumps(text)[1:-1], text.replace("'", "'\"'\"'"))
    return list(dict.fromkeys((*quoted, text, re.sub("/+", "/", text))))


def hide_in_command(words: Sequence[str]) -> list[str]:
    """Return the words of a server's command, without the passwords that it sends or sets."""
    name = " ".join(words[:2]).upper()
    shown = list(words)
    for index in range(1, len(words)):
        follows_name = _BEFORE_PASSWORD.fullmatch(words[index - 1])
        if name.startswith(("AUTH ", "HELLO ", "MIGRATE ")):
            is_secret = any(word.upper() in ("AUTH", "AUTH2") for word in words[max(index - 2, 0) : index])
        elif name == "ACL SETUSER":
            is_secret = words[index].startswith((">", "<"))
        else:
            is_secret = name in ("CONFIG SET", "SENTINEL SET") and follows_name is not None
        if is_secret or words[index - 1] in _LOGIN_OPTIONS:
            shown[index] = HIDDEN_PASSWORD
    return shown
