"""The Redis Cluster protocol as a pure state machine: events in, effects out.

Start with machine.py, or with the failover transcript in docs/internals/cluster.md.

- Interface and state: machine, events, effects, settings, view, context, invariants.
- Membership: packets, links, gossip, admin.
- Failover: failure_detection, election (the candidate), voting (the voter), manual_failover, epochs.
- Availability: cluster_state, replica_migration, empty_restart, probes, unsaved.
- Slots: slots, slot_sets, ownership, setslot, open_slots, routing.
- Atomic slot migration: handoffs, handoff_records, shards.
- Durable mode: terms, term_state, markers, completeness, followers.
- Events for operators: history, changes.
- Formats: messages, wire and extensions (the bus); config_file, config_checks, names (nodes.conf); reports.

This package imports nothing from `shoal.node` or `shoal.cli`. It uses no sockets, files or clocks, and its
only randomness is the generator that the caller passes in.
"""
