"""Decide which files `shoal restore` reads, and find the data that they are known to lack.

A server loads either its snapshot or its AOF, and only its directives say which. File times do not survive a
copy. So if a folder has both, the user must name one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from shoal.cli.backup_files import SNAPSHOT_PATTERN, Snapshot, find_snapshots, holds_backup
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError
from shoal.cli.file_checks import aof_files, check_aof, is_aof, is_aof_base
from shoal.cli.local.state import CONFIG_FILE
from shoal.cli.restore_plan import owned_slots
from shoal.cluster.nodes_conf.config_checks import NodesConfError
from shoal.cluster.nodes_conf.config_file import parse_config
from shoal.cluster.slots import SLOT_COUNT
from shoal.cluster.state.handoff_state import Handoff

_SNAPSHOTS = "*.[rR][dD][bB]"


def find_sources(source: Path) -> list[Snapshot]:
    """Return the snapshots that `source` names, or else its AOF. Raises CliError or OSError."""
    source = source.absolute()
    aofs = _aofs_in(source)
    if aofs and not (holds_backup(source) or _snapshots_in(source)):
        if len(aofs) > 1:
            raise CliError(f"{source} has several AOFs; name one, such as {aofs[0]}")
        return [Snapshot(aofs[0])]
    return find_snapshots(source)


def find_gaps(source: Path, snapshots: Sequence[Snapshot]) -> Iterator[str]:
    """Describe the data that a restore of these snapshots would lack."""
    source = source.absolute()
    if 0 < (slots := owned_slots(snapshots).bit_count()) < SLOT_COUNT:
        yield f"This backup lacks {count(SLOT_COUNT - slots, 'slot')}."
    for snapshot in snapshots:
        if snapshot.departing:
            amount = count(snapshot.departing.bit_count(), "slot")
            yield f"This backup lacks the node to which keys of {amount} had migrated."
        yield from _unread_rest(snapshot.path)
    read = {snapshot.path for snapshot in snapshots}
    for aof in sorted(set(_aofs_in(source)) - read):
        if not aof.with_suffix(".off").exists():  # the server has marked it as outdated
            yield f"The AOF is left out, but may be newer than the snapshot. To use it, restore {aof}"
    for path in sorted(set(_snapshots_in(source)) - read):
        if not path.match(SNAPSHOT_PATTERN):  # an earlier backup leaves those of former primaries
            yield f"{path} is left out, because it is no part of this backup."


def handoffs_beside(aof: Path) -> tuple[Handoff, ...]:
    """Return the migrations of an AOF's node. Only its nodes.conf has those since the last rewrite."""
    path = aof.parent.parent / CONFIG_FILE
    try:
        return parse_config(path.read_bytes()).handoffs if aof.suffix == ".manifest" and path.exists() else ()
    except NodesConfError as problem:
        raise CliError(f"cannot read {path} ({problem}); move it away to restore the AOF alone") from problem


def _unread_rest(path: Path) -> Iterator[str]:
    """Describe the rest of the AOF that this file is a part of, if there is any."""
    for manifest in _manifests_in(path.parent):
        files = aof_files(manifest)
        if path in files and any(each.stat().st_size for each in files if each != path):
            yield f"{path.name} is only a part of an AOF. For all of it, restore {manifest}"
    if not is_aof(path) and is_aof_base(path) and check_aof(path, now_ms=0).commands:
        yield f"{path.name} has commands after its snapshot. To restore them too, end its name in .aof"


def _manifests_in(folder: Path) -> list[Path]:
    """Return the manifests of AOFs. Other programs use that suffix too."""
    parts = [*folder.glob("*.incr.aof"), *folder.glob("*.base.*"), *folder.glob("*.aof")]
    return [path for path in folder.glob("*.manifest") if any(_is_part(each, [path]) for each in parts)]


def _aofs_in(folder: Path) -> list[Path]:
    """Return the manifests in a folder or one level below it, and the AOFs that are single files."""
    manifests = [path for each in (folder, *folder.glob("*/")) for path in _manifests_in(each)]
    singles = [path for path in folder.glob("*.aof") if not _is_part(path, manifests)]
    return sorted(manifests + singles)


def _snapshots_in(folder: Path) -> list[Path]:
    manifests = _manifests_in(folder)
    return [path for path in folder.glob(_SNAPSHOTS) if not _is_part(path, manifests)]


def _is_part(path: Path, manifests: Sequence[Path]) -> bool:
    """Whether a file belongs to one of these AOFs, whose files are all named after it."""
    return any(path.parent == each.parent and path.name.startswith(each.stem) for each in manifests)
