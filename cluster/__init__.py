"""The Redis Cluster protocol as a pure state machine: events in, effects out.

Start with machine.py, or with the failover transcript in docs/internals/cluster.md.

- The interface: machine, events, effects, settings. packets.py and admin.py pass a packet or a CLUSTER
  subcommand to the rules. ticks.py runs the periodic ones, and quiescence.py lets ticks be rare.
- The protocols, from the top: `layout`, `sentinel`, `replacement`, `failover`, `durable`, `slot_owners`,
  `membership`, `voters`, `health`. Each imports only later ones.
- What they share: quorum counts majorities, and exchange sends statuses.
- What they change: `state` and machine_context. Its formats: `bus`, `nodes_conf`.
- For clients: slots, slot_sets, routing, addressing, reports. For the tool too: plans.

This package imports nothing from `shoal.node` or `shoal.cli`. It uses no sockets, files or clocks, and its
only randomness is the generator that the caller passes in.
"""
