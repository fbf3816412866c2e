"""The stored formats: RDB files, DUMP payloads and the AOF. Pure codecs, without I/O.

- Writing: start at `snapshot_encoder.py`, which drives `rdb_writer.py` or `aof_writer.py`. Both take
  the forms of each value type from `codecs.py`. The types of plug-ins use `module_encoding.py`.
- Reading RDB: `rdb_reader.py` turns bytes into events, and `rdb_loader.py` stores them in a keyspace. The
  other `rdb_*` modules handle parts of the format.
- Reading the AOF: `aof_manifest.py` lists its files, and `aof_reader.py` parses their commands.
- The `*_payload` modules serve DUMP, FUNCTION DUMP and RESTORE-KEYS.

Readers treat all input as hostile. The files themselves are handled in `node/runtime/disk`. This package may
import `node.dataset` and `node.resp`.
"""
