"""Atomic slot migration. Read docs/internals/slot-migration.md first.

- `slot_migrations` starts, lists and advances the migrations of a server. Start there.
- `exporter` and `importer` are the two ends of a transfer, and `completion` finishes what follows it.
- `journal` writes the durable handoffs and knows when they are confirmed.
- `slot_snapshot` encodes the keys, and `slot_loader` stores them. `peer_calls` waits for replies.
- `protocol` has the messages, and `state/leaving_keys.py` holds clients during the handoff.
- `snapshots` saves the moved keys on a node without an AOF.
- `job` is the status that operators see.
"""
