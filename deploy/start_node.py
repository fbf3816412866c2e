#!/opt/shoal/bin/python3
"""Start the server with a configuration file in its volume, so that CONFIG REWRITE works.

    shoal-with-config [--directive value ...]

Options on the server's own command line would override saved settings at each start. And a saved default user
would override a new `--requirepass`. So the options go into the file, and the latest change wins: an option
replaces a saved value only if it was added, changed or removed since the last start.

If the options turn the AOF on, it begins with the data of the snapshot.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterable
from dataclasses import replace
from hashlib import sha256
from pathlib import Path

from shoal.cli.local.included import ConfigReader, parse_line
from shoal.cli.local.storage import UNUSED_AOF_SUFFIX, Storage
from shoal.node.server.config.command_line import parse_command_line
from shoal.node.server.config.config import DIRECTIVES
from shoal.support.text_files import read_text

CONFIG_FILE = "shoal.private.conf"
"""`shoal add-node` knows by this name that it may save passwords there."""
LAST_OPTION = "# Option of the last start: "
"""CONFIG REWRITE keeps comments, so the file and this record of its options always change together."""
RDB_HEADER_BYTES = 1 << 20


def main(arguments: list[str]) -> None:
    file = prepare(Path.cwd(), arguments)
    os.execvp("shoal-server", ["shoal-server", str(file)])


def prepare(folder: Path, arguments: list[str]) -> Path:
    """Update a node's files for these options, and return its configuration file."""
    command_line = parse_command_line(arguments)
    if command_line.file is not None:
        sys.exit(f"Give only options, such as --include {command_line.file}")
    file = folder / CONFIG_FILE
    old_lines = read_text(file).removesuffix("\n").split("\n") if file.exists() else []
    new_lines = apply_options(old_lines, command_line.directives.splitlines())
    carry_data_over(storage_of(folder, old_lines), storage_of(folder, new_lines))
    if new_lines != old_lines:  # an ordinary restart must work on a full disk
        save(file, new_lines)
    return file


def apply_options(lines: list[str], options: list[str]) -> list[str]:
    """Return a file's lines, with the options that differ from those of the last start."""
    before = by_setting(line.removeprefix(LAST_OPTION) for line in lines if line.startswith(LAST_OPTION))
    now = by_setting(options)
    changed = {setting for setting in before | now if before.get(setting) != now.get(setting)}
    kept = [line for line in lines if not line.startswith(LAST_OPTION) and setting_of(line) not in changed]
    if "requirepass" in changed:
        rules = password_rules(options)
        kept = [f"{line} {rules}" if setting_of(line) == "user default" else line for line in kept]
    added = [option for option in options if setting_of(option) in changed]
    return [*(LAST_OPTION + option for option in options), *kept, *added]


def by_setting(lines: Iterable[str]) -> dict[str, list[str]]:
    groups: dict[str, list[str]] = {}
    for line in lines:
        groups.setdefault(setting_of(line), []).append(line)
    return groups


def setting_of(line: str) -> str:
    """Return what a line sets: a directive, by its main name, or one user."""
    name, arguments = parse_line(line)
    if name == "user" and arguments:
        return f"user {arguments[0]}"
    return DIRECTIVES[name].name if name in DIRECTIVES else name


def password_rules(options: list[str]) -> str:
    """Return the ACL rules that do to a user what the options' `requirepass` does."""
    password = "".join(dict(map(parse_line, options)).get("requirepass", ()))
    return f"resetpass #{sha256(os.fsencode(password)).hexdigest()}" if password else "nopass"


def storage_of(folder: Path, lines: list[str]) -> Storage:
    values = ConfigReader(folder).read(map(parse_line, lines)).values
    return Storage.from_values(folder, {name: arguments[-1] for name, arguments in values.items()})


def carry_data_over(old: Storage, new: Storage) -> None:
    """Make sure that the node loads its latest data. It reads either the AOF or the snapshot, never both."""
    had_aof = old.uses_aof and not old.off_marker.exists() and not is_from_old_release(old.snapshot)
    if had_aof and not new.uses_aof and new.is_data_in_aof():
        sys.exit("Only the AOF has the latest writes. Start with appendonly yes, and stop cleanly first.")
    if new.uses_aof and replace(new, uses_aof=had_aof).is_data_in_aof() is False:
        adopt_snapshot(new)


def is_from_old_release(snapshot: Path) -> bool:
    """Whether a release before 0.6 saved this, as after a downgrade. Its Compose file had no AOF."""
    if not snapshot.exists():
        return False
    with snapshot.open("rb") as file:
        header = file.read(RDB_HEADER_BYTES)
    return b"\xfa\x07repl-id" in header and b"shoal-ancestry" not in header


def adopt_snapshot(storage: Storage) -> None:
    """Make the snapshot a single-file AOF, which the server takes as the base of a new one."""
    if storage.aof_folder.exists():
        storage.aof_folder.rename(f"{storage.aof_folder}{UNUSED_AOF_SUFFIX}{time.time_ns()}")
    aof = storage.snapshot.with_name(storage.aof_name)
    if not aof.exists():
        print(f"The AOF begins with the data of {storage.snapshot}.", flush=True)
        aof.hardlink_to(storage.snapshot)


def save(file: Path, lines: list[str]) -> None:
    """Replace the file atomically. It has passwords, so only its owner may read it."""
    temporary = file.with_suffix(".tmp")
    temporary.touch(mode=0o600)
    with temporary.open("w", encoding="utf-8", errors="surrogateescape") as stream:
        stream.writelines(f"{line}\n" for line in lines)
        stream.flush()
        os.fsync(stream.fileno())
    temporary.replace(file)


if __name__ == "__main__":
    main(sys.argv[1:])
