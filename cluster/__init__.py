"""The Redis Cluster protocol as a pure state machine: events in, effects out.

Start with machine.py, or with the failover transcript in docs/internals/cluster.md.

- The interface: machine, events, effects, settings. packets.py and admin.py pass a packet or a CLUSTER
  subcommand to the rules. ticks.py runs the periodic ones, and rest.py says when ticks may be rare.
- The rules: `membership`, `failover`, `slot_owners`, `durable`, `voters`, `sentinel`, `layout`.
- The majorities that they count: quorum.
- What they change: `state`. Its formats: `bus`, `nodes_conf`.
- For clients: slots, slot_sets, routing, addressing, reports. For the tool too: plans.

This package imports nothing from `shoal.node` or `shoal.cli`. It uses no sockets, files or clocks, and its
only randomness is the generator that the caller passes in.
"""
