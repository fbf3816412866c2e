"""Makes a node write its running settings to its own files, where that can do no harm.

CONFIG REWRITE and ACL SAVE write all that the node has, which can go wrong in two ways:

- Passwords get into a file that others can read. Shoal keeps a file's permissions, and Redis does not.
- A user from the command line or from an included file gets a second definition. The node then cannot start.

The tool can rule those out only for files on its own machine, and the first also for the image's own file.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Collection
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

from shoal.cli.console.output import text_of
from shoal.cli.errors import ReplyError
from shoal.cli.network.client import Client
from shoal.cli.settings.directives import is_secret
from shoal.cli.settings.reading import Settings, read_settings, reason_of
from shoal.cli.topology.info_fields import parse_info

IMAGE_CONFIG_FILE = "/data/shoal.private.conf"
"""deploy/start_node.py creates this file in a container, for its owner alone."""
_READABLE_BY_OTHERS = stat.S_IRGRP | stat.S_IROTH


async def save_settings(
    link: Client, before: Settings | None, changed: Collection[str], *, is_own: bool
) -> list[str]:
    """Save the `changed` users or directives. Returns why some were not saved, with the remedy.

    `before` has the users that the node started with, unless all of them are known to come from its file.
    `is_own` is for a node of `shoal up`.
    """
    now = await read_settings(link)
    (reply,) = await link.call_many([("INFO", "server")])
    if not isinstance(reply, bytes) or now.users is None or now.directives is None:
        return ["this user may not look at its files. Run CONFIG REWRITE or ACL SAVE on it as another"]
    info = parse_info(text_of(reply))
    is_here = is_own or ip_address(link.peer_ip).is_loopback
    keeps_permissions = is_here and "shoal_version" in info
    has_hashes = any(user.hashes for user in now.users.values())
    acl_file = now.value("aclfile")
    config_file = info.get("config_file", "")
    problems = []
    if acl_file and "users" in changed:
        path = os.fsdecode(os.path.join(now.value("dir"), acl_file))
        is_safe = not has_hashes or (keeps_permissions and _is_private(path))
        problems.append(await _save(link, "ACL SAVE", "" if is_safe else _password_warning(path)))
    if "directives" in changed or not acl_file:
        if not config_file:
            return [*filter(None, problems), "it has no configuration file. Add them to its command line"]
        has_secrets = any(value for name, value in now.directives.items() if is_secret(name))
        obstacle = ""
        if has_secrets or (has_hashes and not acl_file):
            is_from_image = config_file == IMAGE_CONFIG_FILE and "shoal_version" in info
            stays_private = is_from_image or (keeps_permissions and _is_private(config_file))
            obstacle = "" if stays_private else _password_warning(config_file)
        if before and not acl_file:
            users_at_start = _own_users(before)
            users_in_file = _users_in(config_file) if is_here else set()
            if not users_at_start <= users_in_file:
                obstacle = f"its users may be defined outside of {config_file}. Make sure that none is"
        problems.append(await _save(link, "CONFIG REWRITE", obstacle))
    return list(filter(None, problems))


async def _save(link: Client, command: str, obstacle: str) -> str:
    """Run a command that saves settings, unless there is an `obstacle`. Return advice, or "" if it ran."""
    if not obstacle:
        (reply,) = await link.call_many([command.split()])
        if not isinstance(reply, ReplyError):
            return ""
        obstacle = f"it cannot save them ({reason_of(reply)}). Remove the cause"
    return f"{obstacle}, and run {command} on it"


def _password_warning(path: str) -> str:
    return f"{path} would hold passwords. Make sure that others cannot read it"


def _own_users(settings: Settings) -> set[bytes]:
    """Return the names of the users that somebody has configured."""
    users = (settings.users or {}).values()
    return {user.name for user in users if not user.is_initial(settings.value("requirepass"))}


def _is_private(path: str) -> bool:
    with suppress(OSError, ValueError):
        return not Path(path).stat().st_mode & _READABLE_BY_OTHERS
    return False


def _users_in(path: str) -> set[bytes]:
    with suppress(OSError, ValueError):
        if Path(path).is_file():
            return set(re.findall(rb"(?mi)^\s*user\s+(\S+)", Path(path).read_bytes()))
    return set()
