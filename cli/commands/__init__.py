"""One module per `shoal` command, named after it (`import` is import_keys.py).

- Local cluster: up, down, ls, status, logs, scale, and local_node for stop, kill, pause, resume and restart.
- Membership: create, add_node, del_node, failover.
- Slots: reshard, rebalance, fix.
- All nodes: check, info, call, set_timeout, and restart for `shoal restart --all`.
- Watching: dashboard, top, events, why.
- Data: import_keys, compare, backup, restore, check_rdb, check_aof.

Each has a `run_*` function, whose errors decide the exit status. Start with info.py, a typical one.
Commands may import the other packages of `shoal.cli`. Only scale.py and restart.py use other commands.
"""
