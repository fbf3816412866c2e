"""Replication on primaries and replicas. `replication.py` connects the parts and switches roles.

On a primary, PSYNC arrives in `psync_server.py`. For a full sync, `full_sync_sender.py` starts a
`diskless_transfer.py` or a `disk_transfer.py`. The replication stream in `node/server/writes` then sends
every write. `open_slot_encoding.py` is the format in which replicas learn of open slots.

On a replica, `primary_link.py` manages the connection. It passes the snapshot to `full_sync_receiver.py` and
the replication stream to `applier.py`. `last_copy.py` has the old dataset saved first if `provenance.py`
shows that the two are unrelated.
`lost_writes.py` reports what a full sync discards, by the ancestry that `positions.py` keeps.

`failover.py` implements FAILOVER; elections are in `cluster/`. The wire protocol is in `node/replication`.
The parts take the `ServerContext` and their collaborators. None imports `Server`.
"""
