"""Which node owns a slot. Start with ownership.py, then epochs.py and own_role.py.

- Telling a late packet from a current one: claim_order.
- Moving a slot key by key: setslot, releases, open_slots, unannounced_claims.
- Atomic slot migration: handoffs, outdated_handoffs.
- A failover after a migration that the successor has missed: dropped_slots.
- A primary that has forgotten its slots: old_files.
- A node that was away while its shard was drained: drained_shards, drain_gossip.
"""
