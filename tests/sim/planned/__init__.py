"""Runs of planned operations only, in which no write may be lost: `python -m tests.sim --preset planned`.

- `trial` generates the schedule. Start there.
- `operations` has what the operator does, and `terminal` runs the tools for it.
- `pending` names the work that an operation can interrupt, and `coverage` counts the pairs of both.
- `workload` has the clients, and `ledger` checks their replies.
- `liveness` requires service, and `ending` requires convergence.
- `stalls` adds slow nodes and late packets, for `--preset stalls`.
- `cluster` has the machines, and `options` draws their number and directives.
"""
