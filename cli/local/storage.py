"""Keeps a node's data when its persistence changes between two starts.

Why it matters: a node with `appendonly yes` loads only its AOF, and any other node loads only its snapshot.
After a change it would start empty or outdated, and its next save would overwrite the good file.
The rule: the file that the node will load gets the data, and no write is accepted without an AOF that is
wanted. So a snapshot becomes the AOF before the start. To go the other way, the node starts with its AOF,
saves, and then turns it off. A new name for a file that holds data is refused.
An AOF that was on all the time has the data. Otherwise, the newer file has it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from shoal.cli.errors import CliError
from shoal.cli.local.directives import effective_values
from shoal.cli.local.state import CONFIG_FILE

UNUSED_AOF_SUFFIX = ".unused-"


@dataclass(frozen=True, slots=True)
class Storage:
    """Where a node keeps its data."""

    uses_aof: bool
    snapshot: Path
    aof_folder: Path
    aof_name: str
    nodes_file: Path

    @classmethod
    def of(cls, node_dir: Path, directives: Sequence[str], include_folder: str = "") -> Storage:
        return cls.from_values(node_dir, effective_values(node_dir, directives, include_folder))

    @classmethod
    def from_values(cls, node_dir: Path, values: Mapping[str, str]) -> Storage:
        folder = node_dir / values.get("dir", "")
        return cls(
            values.get("appendonly", "no").lower() == "yes",
            folder / values.get("dbfilename", "dump.rdb"),
            folder / values.get("appenddirname", "appendonlydir"),
            values.get("appendfilename", "appendonly.aof"),
            folder / values.get("cluster-config-file", CONFIG_FILE),
        )

    @property
    def manifest(self) -> Path:
        return self.aof_folder / f"{self.aof_name}.manifest"

    @property
    def off_marker(self) -> Path:
        """The file that marks the AOF as outdated.

        The node creates it when its AOF is turned off, and removes it when the AOF is complete again.
        The tool creates it when it starts a node without its AOF.
        """
        return self.aof_folder / f"{self.aof_name}.off"

    @property
    def single_file_aof(self) -> Path:
        """The AOF of Redis 6. A later server without a manifest moves it into `aof_folder`, as the base."""
        return self.snapshot.with_name(self.aof_name)

    @property
    def has_aof(self) -> bool:
        """Whether there is an AOF: a manifest, or the single file of Redis 6."""
        return self.manifest.exists() or self.single_file_aof.exists()

    def is_data_in_aof(self) -> bool | None:
        """Whether a stopped node's latest data is in its AOF (True) or snapshot (False).

        None without files.
        """
        if not self.snapshot.exists():
            return self.has_aof or None
        if not self.manifest.exists():
            return self.uses_aof and self.has_aof
        saved = self.snapshot.stat().st_mtime_ns
        increments = list(self.aof_folder.glob("*.incr.aof"))
        if self.uses_aof and not self.off_marker.exists():
            # BGREWRITEAOF writes no increment while the AOF is off.
            return bool(increments) or self.manifest.stat().st_mtime_ns > saved
        # CONFIG SET may have turned the AOF on or off, or an earlier run may have left it behind.
        return any(path.stat().st_mtime_ns > saved for path in increments)


def needs_conversion(old: Storage, new: Storage) -> bool:
    """Whether the node's data is in the file that `new` would ignore.

    Raises CliError if `new` renames a file that exists.
    """
    pairs = ((old.snapshot, new.snapshot), (old.manifest, new.manifest), (old.nodes_file, new.nodes_file))
    for before, after in pairs:
        if before != after and before.exists():
            raise CliError(
                f"with these directives, the node would ignore {before}; leave them as they were, "
                f"or first move that file to {after} for each node"
            )
    in_aof = old.is_data_in_aof()
    if in_aof is None:  # the user may have moved the files to their new names
        in_aof = new.is_data_in_aof()
    return in_aof not in (None, new.uses_aof)
