"""A node without its I/O: bytes and time go in, replies and effects come out.

A runtime creates one `Server` and drives it in turns:

1. `begin_turn` with the current time. It runs the `jobs/` that are due.
2. `connect`, `receive_all` and `disconnect` for what happened on the sockets. Commands run here.
3. `take_effects`, and perform them in order: append to the AOF, fsync, save nodes.conf, and so on.
4. Only then send `session.out` for each session in `outgoing`, and close the sessions in `closing`.
   In durable mode, `Server.durable` takes part in steps 3 and 4. `Server.import_replies` does in step 4.
5. Start the next turn at once if `wants_turn`. Otherwise wait for input, the next tick or `jobs.next_ms`.

`node/runtime/network/reactor.py` is the real loop, and `tests/unit/server/client.py` a minimal one.

Start reading at `server.py`, which creates the parts. They share a `ServerContext`. A SET goes through
`client_input.py`, `dispatch.py`, `runner.py`, its handler in `node/commands`, and `writes/`. The checks
are in `gate_table.py`. On a compiled node, it usually runs in `native/` instead. `cluster_wiring.py` adds
cluster mode. `obligations.py` lists what must be done before the node stops or hands over.

This package may import `shoal.cluster` and all of `shoal.node` except the runtime. A contract in
`pyproject.toml` orders its parts, from `state/` at the bottom to `Server` and the commands at the top.
"""
