"""Preallocated files that let a node save nodes.conf on a full disk, any number of times.

Without them, a full disk would keep a node from voting, from taking over and from confirming durable writes.
Whatever filled the disk takes each freed block at once, so these saves neither allocate nor free space. They
use double buffering:

1. The new state overwrites one of two reserves. Empty lines, which all servers skip, pad it to the old size.
2. The reserve is renamed to nodes.conf.
3. The next save first gives this padded file its reserve name back, as a hard link. It thus keeps its blocks
   when it is replaced.

If only one reserve is left, as on a file system without hard links, it is truncated instead of padded. The
node then competes for the freed space. On a copy-on-write file system, even overwriting may fail. The reserve
is then deleted, which frees its space for a retry.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from shoal.node.runtime.disk.disk import Disk

RESERVE_BYTES = 64 * 1024
"""The minimum size of a reserve. In a large cluster, it is twice the size of nodes.conf."""
PADDING = b"\n"


def is_padded(contents: bytes) -> bool:
    """Whether a nodes.conf with these contents was saved into a reserve."""
    return len(contents) >= RESERVE_BYTES and contents.endswith(b"\n" + PADDING)


class Reserves:
    """The two reserve files beside one nodes.conf."""

    def __init__(self, nodes_conf: Path, disk: Disk) -> None:
        self._nodes_conf = nodes_conf
        self._disk = disk
        self._paths = [nodes_conf.with_name(f"{nodes_conf.name}.{number}.reserve") for number in (1, 2)]
        self._legacy_path = nodes_conf.with_name(f"{nodes_conf.name}.reserve")
        """The only reserve in a folder of Shoal 0.4 or older. `allocate` adopts it."""
        self._allocated_bytes = 0
        """The size that both reserves are known to have. It spares an ordinary save the system calls."""

    @property
    def are_allocated(self) -> bool:
        """Whether both reserves are known to exist. After `take`, that needs space on the disk again."""
        return self._allocated_bytes > 0

    def allocate(self, state_bytes: int) -> None:
        """Create or extend the reserves for a nodes.conf of this size, as far as the disk has space."""
        wanted = max(RESERVE_BYTES, 2 * state_bytes)
        if wanted <= self._allocated_bytes:
            return
        with suppress(OSError):
            if self._disk.exists(self._legacy_path):
                self._disk.rename(self._legacy_path, self._paths[0])
            for path in self._paths:
                if self._is_nodes_conf(path):  # someone has edited the padding away
                    self._disk.remove(path)
                self._extend(path, wanted)
            self._allocated_bytes = wanted

    def take(self, state_bytes: int) -> Path | None:
        """Return a reserve that is large enough and safe to overwrite, if there is one. Raises OSError."""
        self._allocated_bytes = 0
        large_enough = [path for path in self._paths if self._size(path) > state_bytes]
        reserve = next((path for path in large_enough if not self._is_nodes_conf(path)), None)
        if reserve is None:
            return None
        # It may be a former nodes.conf, and a power failure must not give it that name back.
        self._disk.sync_directory_with_timeout(reserve.parent)
        if len(large_enough) == 1:
            self._disk.truncate(reserve, state_bytes)
        return reserve

    def recycle_nodes_conf(self) -> None:
        """Link a padded nodes.conf to the name of a missing reserve. Call this just before replacing it."""
        with suppress(OSError):
            missing = [path for path in self._paths if not self._disk.exists(path)]
            is_recycled = any(self._is_nodes_conf(path) for path in self._paths)
            if missing and not is_recycled:
                self._disk.link(self._nodes_conf, missing[0])

    def _is_nodes_conf(self, path: Path) -> bool:
        """Whether this is a second name of nodes.conf, as it is from recycling until a save succeeds."""
        try:
            return self._disk.is_same_file(path, self._nodes_conf)
        except FileNotFoundError:
            return False

    def _size(self, path: Path) -> int:
        return self._disk.size(path) if self._disk.exists(path) else 0

    def _extend(self, path: Path, wanted: int) -> None:
        """Grow a reserve to `wanted` bytes, or leave it as it was and raise OSError."""
        size = self._size(path)
        if size >= wanted:
            return
        fd = self._disk.open_to_append(path)
        try:
            self._disk.write_all(fd, bytes(wanted - size))
        except OSError:
            if size:
                self._disk.truncate(fd, size)
            else:
                self._disk.remove(path)
            raise
        finally:
            self._disk.close(fd)
