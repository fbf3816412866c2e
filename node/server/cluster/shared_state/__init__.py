"""Users, functions and directives that all nodes share. `docs/internals/shared-state.md` has the design.

- `shared_state` catches up and makes changes. Start there.
- `records` decides which of two versions of a name is the newer one.
- `ballots` orders the changes of different nodes.
- `peers` exchanges records with the other nodes, and knows when a majority has them.
- `configured` shares what was edited in this node's files. `copies` gives a new node what has no record.
- `store` keeps them in a file, and hands new ones to `users`, `libraries` and `directives`.
"""
