"""Users and a library to configure on nodes, and ways to compare the nodes' settings."""

from __future__ import annotations

import pytest

from tests.cli.conftest import SHOAL_SERVER, shoal

only_shoal = pytest.mark.parametrize("server_program", [SHOAL_SERVER], indirect=True)

LIBRARY = "#!lua name=lib\nredis.register_function('f', function() return 1 end)"
APP = ("on", ">hush-app", "~app:*", "%R~shared:*", "&news", "+@all", "-@dangerous", "(~log:* +xadd)")
ADMIN = ("on", ">hush-admin", "~*", "&*", "+@all")
AS_ADMIN = ("--user", "admin", "-a", "hush-admin")


def succeeds(*arguments: object) -> str:
    done = shoal(*arguments)
    assert done.status == 0, done
    assert "hush" not in done.out + done.err and "#" not in done.out + done.err
    return done.out


def subjects(seed: str, *login: str) -> list[str]:
    return [each["subject"] for each in shoal("check", seed, "--json", *login).document["differences"]]
