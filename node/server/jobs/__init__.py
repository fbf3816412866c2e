"""The work that a server does between commands. Each job runs a slice at a time, so that no client stalls.

- `schedule.py` runs the jobs that are due. Start here.
- `active_expiry.py`, `lazy_free.py` and `eviction.py` free memory. `memory_usage.py` counts it.
- `timers.py` runs the timers of plug-ins, and `index_filling.py` fills new indexes.
- `stepping.py` continues long commands, and `pop_returns.py` undoes abandoned pops.
"""
