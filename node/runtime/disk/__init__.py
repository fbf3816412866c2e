"""The node's files: snapshots, the AOF, nodes.conf and configuration files.

- SAVE and BGSAVE: `rdb_saver.py` starts a `snapshot_file.py`, which passes the slices of a `SnapshotEncoder`
  to the process in `file_writer.py`. `disk_sync_io.py` reads the result for replicas.
- The save of a shutdown: `final_snapshot.py`.
- What a replica saves before it copies unrelated data: `kept_copies.py`.
- The AOF: `aof.py` controls `aof_appender.py`, `aof_rewrite.py` and `aof_directory.py`.
- Startup and DEBUG RELOAD: `loading.py`, with `aof_loader.py` and `skipped_data.py`.
- nodes.conf: `nodes_file_saves.py` decides when `nodes_file.py` writes it. `nodes_file_reserves.py` keeps
  space for it.
- A disk that hangs: `disk_monitor.py`, and the timeouts in `disk.py`.

Writes go through `disk.py`, where tests inject faults. The formats are in `node/persistence`. This package
may import `node.runtime.process`, `node.runtime.system` and all pure packages.
"""
