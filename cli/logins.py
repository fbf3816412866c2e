"""Decide which user and password a command logs in with."""

from __future__ import annotations

from argparse import Namespace
from typing import NamedTuple

from shoal.cli.console.terminal import ask_password, print_stderr
from shoal.cli.network.addresses import Seeds

_DEFAULT_USER = "default"


class Login(NamedTuple):
    user: str | None
    password: str | None
    may_be_user: bool = False
    """Whether the password is a URL's lone word, which may be a user without a password instead."""


def url_of(options: Namespace) -> Seeds:
    """Return what the command's address says beyond the options that `apply_url` has set."""
    url: Seeds = getattr(options, "url", None) or Seeds(())
    return url


def choose_login(options: Namespace) -> Login:
    """Return the login for the command's own server, and name the parts of its URL that are ignored."""
    url = url_of(options)
    password = ask_password("") if options.askpass else options.password
    ignored = url.parameters.ignored
    if password is not None and url.lone_word not in (None, password, options.user, _DEFAULT_USER):
        ignored += ("the word before the @ (a password is set; give a user with --user)",)
    report_ignored(ignored, "the URL")
    return complete_login(options.user, password, url)


def complete_login(user: str | None, password: str | None, url: Seeds) -> Login:
    """Take a URL's lone word for the password, as redis-cli does, unless there is another."""
    if password is None and url.lone_word not in (None, _DEFAULT_USER):
        return Login(user, url.lone_word, may_be_user=True)
    return Login(user, password)


def report_ignored(parameters: tuple[str, ...], url_name: str) -> None:
    if parameters:
        print_stderr(f"Ignoring in {url_name}: {', '.join(parameters)}.")
