"""The replication protocol, independent of any server or socket.

- `history.py`: replication IDs and the offset, which decide whether a partial resync is possible. Start here.
- `ancestry.py`: compares two copies of a dataset, to tell which writes one of them lacks.
- `timeline.py`: the age of a dataset, which tells which of two copies is newer.
- `backlog.py`: the last bytes of the replication stream.
- `stream.py`: encodes writes for the replication stream and the AOF.
- `psync_client.py`: the replica's side of the handshake. `snapshot_framing.py` finds the end of a snapshot
  for it.

`node/server/replication` builds primaries and replicas from these. This package may import `node.resp`.
"""
