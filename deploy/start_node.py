#!/opt/shoal/bin/python3
"""Start the server with a configuration file in its volume, so that CONFIG REWRITE works.

    shoal-with-config [--directive value ...]

Options on the server's own command line would override saved settings at each start. And a saved default user
would override a new `--requirepass`. So the options go into the file. An option replaces a saved value only
if it was added, changed or removed since the last start. The lines of an included file count as options.

If the options turn the AOF on, it begins with the data of the snapshot.

In a cluster, `--requirepass` also yields the `cluster-secret`, unless the options have one.
A node that sends its clients to an address other than loopback does not start without a password.
"""

from __future__ import annotations

import glob
import mmap
import os
import signal
import sys
import time
from collections.abc import Iterable
from dataclasses import replace
from hashlib import pbkdf2_hmac, sha256
from io import BytesIO
from pathlib import Path
from shutil import copyfileobj
from typing import BinaryIO

from shoal.cli.local.included import ConfigReader, parse_line
from shoal.cli.local.storage import UNUSED_AOF_SUFFIX, Storage
from shoal.node.runtime.disk.config_files import RealFiles
from shoal.node.server.config.command_line import StartupStopped, load_config, parse_command_line
from shoal.node.server.config.config import DIRECTIVES
from shoal.support.text_files import read_text

CONFIG_FILE = "shoal.private.conf"
"""`shoal add-node` knows by this name that it may save passwords there."""
LAST_OPTION = "# Option of the last start: "
"""CONFIG REWRITE keeps comments, so the file and this record of its options always change together."""
UNUSED_USER = "# Unused while there is an aclfile: "
"""The server does not start with users in both places."""
SECRET_ROUNDS = 200_000
"""A recorded handshake on the bus allows guesses at the password offline, so each must be slow."""


def main(arguments: list[str]) -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # process 1 gets no signal without a handler
    if not os.access(".", os.W_OK):
        os.spawnlp(os.P_WAIT, "shoal-explain-owner", "shoal-explain-owner", os.getcwd())
    try:
        file = prepare(Path.cwd(), arguments)
    except StartupStopped as stopped:
        print(stopped.text, file=sys.stderr if stopped.status else sys.stdout)
        sys.exit(stopped.status)
    except OSError as error:
        sys.exit(f"Can't prepare the node's files: {error}")
    os.execvp("shoal-server", ["shoal-server", str(file)])


def prepare(folder: Path, arguments: list[str]) -> Path:
    """Update a node's files for these options, and return its configuration file.

    Raises StartupStopped for an invalid option, before it can replace a saved value.
    """
    command_line = parse_command_line(arguments)
    if command_line.file is not None or command_line.reads_standard_input:
        sys.exit(f"Give only options, such as --include {command_line.file or 'FILE'}")
    config = load_config(command_line, RealFiles(), os.environ.get("SHOAL_DEFAULTS", ""))
    options: list[str] = []
    collect_options(command_line.directives, folder, options)
    require_password_if_published(options)
    if config.cluster_enabled and config.requirepass and "cluster-secret" not in by_setting(options):
        options.append(f"cluster-secret {secret_for(config.requirepass)}")
    file = folder / CONFIG_FILE
    old_lines = read_text(file).removesuffix("\n").split("\n") if file.exists() else []
    new_lines = apply_options(old_lines, options)
    old = storage_of(folder, old_lines) if old_lines else None
    carry_data_over(old, storage_of(folder, new_lines), is_durable=bool(config.cluster_durable_replicas))
    if new_lines != old_lines:  # an ordinary restart must work on a full disk
        text = "".join(f"{line}\n" for line in new_lines)
        save(file, BytesIO(text.encode("utf-8", "surrogateescape")))
    return file


def collect_options(text: str, folder: Path, options: list[str]) -> None:
    """Append the directives of a valid text to `options`, with the included lines in place of `include`.

    Otherwise CONFIG REWRITE would define an included user twice, and keep an included password forever.
    """
    for line in text.split("\n"):
        name, arguments = parse_line(line)
        if name == "include":
            start = storage_of(folder, options).aof_folder.parent
            for path in sorted(glob.glob(arguments[0], root_dir=start)):
                collect_options(read_text(start / path), folder, options)
        elif name and not name.startswith("#"):
            options.append(line.strip(" \t\r"))


def require_password_if_published(options: list[str]) -> None:
    """Exit if other machines could use the node without a login.

    A container cannot see where its ports are published. But it must announce that address to its clients.
    """
    host = value_of("cluster-announce-client-ipv4", options)
    has_login = any(value_of(name, options) for name in ("requirepass", "aclfile"))
    if host and not host.startswith("127.") and not (has_login or "user default" in by_setting(options)):
        sys.exit(
            f"This node would be published on {host} without a password."
            " Set SHOAL_PASSWORD in .env, or remove SHOAL_HOST."
        )


def secret_for(password: str) -> str:
    """Derive the secret of the bus. Every release must derive the same, or its nodes could not join."""
    return pbkdf2_hmac("sha256", os.fsencode(password), b"shoal cluster-secret", SECRET_ROUNDS).hex()


def apply_options(lines: list[str], options: list[str]) -> list[str]:
    """Return a file's lines, with the options that differ from those of the last start."""
    before = by_setting(line.removeprefix(LAST_OPTION) for line in lines if line.startswith(LAST_OPTION))
    now = by_setting(options)
    changed = {setting for setting in before | now if before.get(setting) != now.get(setting)}
    saved = [line.removeprefix(UNUSED_USER) for line in lines if not line.startswith(LAST_OPTION)]
    kept = [line for line in saved if setting_of(line) not in changed]
    if "requirepass" in changed and "user default" not in now:  # as in the server, `--user default` wins
        rules = password_rules(options)
        kept = [f"{line} {rules}" if setting_of(line) == "user default" else line for line in kept]
    if value_of("aclfile", options):
        saved_users = {setting for setting in by_setting(kept) if setting.startswith("user ")} - now.keys()
        kept = [UNUSED_USER + line if setting_of(line) in saved_users else line for line in kept]
    added = [option for option in options if setting_of(option) in changed]
    return [*(LAST_OPTION + option for option in options), *kept, *added]


def value_of(name: str, options: list[str]) -> str:
    return "".join(dict(map(parse_line, options)).get(name, ()))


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
    password = value_of("requirepass", options)
    return f"resetpass #{sha256(os.fsencode(password)).hexdigest()}" if password else "nopass"


def storage_of(folder: Path, lines: list[str]) -> Storage:
    values = ConfigReader(folder).read(map(parse_line, lines)).values
    return Storage.from_values(folder, {name: arguments[-1] for name, arguments in values.items()})


def carry_data_over(old: Storage | None, new: Storage, *, is_durable: bool) -> None:
    """Make sure that the node loads its latest data. It reads either the AOF or the snapshot, never both.

    `old` is None if this program has not started the node before. A durable node keeps an AOF that was not
    turned off, because its nodes.conf vouches for that file.
    """
    if old is not None and not (new.uses_aof and new.has_aof):
        check_aof_is_dispensable(old)
    if not new.uses_aof or not new.snapshot.is_file():
        return
    if not new.has_aof:
        adopt_snapshot(new)
    elif was_aof_off(old, new):
        if replace(new, uses_aof=False).is_data_in_aof():
            set_aside(new.snapshot)  # the times of copied files can mislead, so no save may overwrite it
        else:
            adopt_snapshot(new)
    else:
        resolve_unknown_snapshot(new, is_first_start=old is None, is_durable=is_durable)


def check_aof_is_dispensable(old: Storage) -> None:
    if old.uses_aof and not old.off_marker.exists() and replace(old, uses_aof=False).is_data_in_aof():
        sys.exit(
            "Only the AOF may have the latest writes, and these options would ignore it."
            " Start with the previous ones, and run CONFIG SET appendonly no and SAVE first."
        )


def was_aof_off(old: Storage | None, new: Storage) -> bool:
    """Whether the node is known to have run without its AOF."""
    if new.off_marker.exists():
        return True
    if old is not None:
        return not old.uses_aof
    return new.manifest.exists() and not any(new.aof_folder.glob("*.incr.aof"))  # left by BGREWRITEAOF


def resolve_unknown_snapshot(storage: Storage, *, is_first_start: bool, is_durable: bool) -> None:
    """Adopt or keep a snapshot of a run that the AOF does not know, such as one without this program.

    With the AOF off, such a run leaves no other trace. The contents tell whether the AOF was on: it
    then has the snapshot's replication ID. They cannot order two unrelated runs, so only there the times
    decide. Times can mislead, so the file that loses is kept under another name.
    """
    header = header_of(storage.snapshot)
    replid = header.get(b"repl-id")
    if replid is None:  # the node had no replica
        may_be_later = is_first_start or not storage.manifest.exists()
    elif any(contains(path, replid) for path in aof_files(storage)):
        return
    else:
        may_be_later = True
    if may_be_later and not is_durable and began_after_aof(storage, header):
        adopt_snapshot(storage)
    elif replid is not None:
        set_aside(storage.snapshot)


def began_after_aof(storage: Storage, header: dict[bytes, bytes]) -> bool:
    """Whether the snapshot began after the last write to the AOF.

    Its header has that time. The file's own time must agree, but proves nothing: it may be that of a copy, or
    of the end of a save that lacks the writes made meanwhile.
    """
    last_write = max(path.stat().st_mtime for path in aof_files(storage))
    return min(int(header.get(b"ctime", 0)), storage.snapshot.stat().st_mtime) > last_write


def aof_files(storage: Storage) -> list[Path]:
    return [path for path in (single_file_aof(storage), *storage.aof_folder.glob("*")) if path.is_file()]


def header_of(snapshot: Path) -> dict[bytes, bytes]:
    """Return a snapshot's auxiliary fields. A damaged one has none, so it never supersedes an AOF."""
    # These imports are slow, and a node without a snapshot does not need them.
    from shoal.cli.file_checks import read_header
    from shoal.node.persistence.errors import RdbError

    try:
        return read_header(snapshot)
    except RdbError:
        return {}


def contains(path: Path, text: bytes) -> bool:
    if not path.stat().st_size:  # an empty file cannot be mapped
        return False
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, mmap.MAP_PRIVATE, mmap.PROT_READ) as content:
        return content.find(text) >= 0


def single_file_aof(storage: Storage) -> Path:
    return storage.snapshot.with_name(storage.aof_name)


def adopt_snapshot(storage: Storage) -> None:
    """Copy the snapshot to a single-file AOF, which the server takes as the base of a new one.

    Some mounts have no hard links. And with one, a file copied over the snapshot would overwrite the AOF too.
    """
    set_aside(single_file_aof(storage))
    set_aside(storage.aof_folder)
    print(f"The AOF begins with the data of {storage.snapshot}.", flush=True)
    with storage.snapshot.open("rb") as snapshot:
        save(single_file_aof(storage), snapshot)


def set_aside(path: Path) -> None:
    if path.exists():
        unused = path.rename(f"{path}{UNUSED_AOF_SUFFIX}{time.time_ns()}")
        print(f"{path} seems older than the node's other data. It is kept as {unused}.", flush=True)


def save(file: Path, content: BinaryIO) -> None:
    """Replace the file atomically. It may have passwords, so only its owner may read it."""
    temporary = file.with_suffix(".tmp")
    temporary.touch(mode=0o600)
    try:
        with temporary.open("wb") as stream:
            copyfileobj(content, stream)
            stream.flush()
            os.fsync(stream.fileno())
        temporary.replace(file)
    finally:
        temporary.unlink(missing_ok=True)  # a partial copy would keep the disk full


if __name__ == "__main__":
    main(sys.argv[1:])
