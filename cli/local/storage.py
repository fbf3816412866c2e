"""Keeps a node's data when its persistence changes between two starts.

Why it matters: a node with `appendonly yes` loads only its AOF, and any other node loads only its snapshot.
After a change it would start empty or outdated, and its next save would overwrite the good file.
The rule: the node starts in the mode of the file that has its data. CONFIG SET then switches it, and the
node writes the other file itself. A new name for a file that holds data is refused.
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
ON_SIGTERM = "shutdown-on-sigterm"


@dataclass(frozen=True, slots=True)
class Storage:
    """Where a node keeps its data."""

    uses_aof: bool
    snapshot: Path
    aof_folder: Path
    aof_name: str
    nodes_file: Path
    skips_final_save: bool
    """Whether SIGTERM saves no snapshot, only because there are no save rules."""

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
            values.get("save") == "" and values.get(ON_SIGTERM, "default").lower() == "default",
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
    def has_aof(self) -> bool:
        """Whether there is an AOF: a manifest, or the single file of Redis 6."""
        return self.manifest.exists() or self.snapshot.with_name(self.aof_name).exists()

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


def plan_aof_switch(old: Storage, new: Storage) -> Storage | None:
    """Return `new` if the node must start with the opposite `appendonly` to load its data, or else None.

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
    return None if in_aof in (None, new.uses_aof) else new


def start_directives(wanted: Storage | None) -> list[str]:
    """Return the persistence with which a node loads its data, before it is switched to `wanted`.

    The node accepts writes before the switch. If that never comes, a stop must still save them.
    A save rule would do that too, but the node could share it with the cluster.
    """
    if wanted is None:
        return []
    if not wanted.uses_aof:
        return ["--appendonly", "yes"]
    final_save = [f"--{ON_SIGTERM}", "save"] if wanted.skips_final_save else []
    return ["--appendonly", "no", *final_save]
