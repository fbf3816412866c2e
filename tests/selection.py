"""Which tests are quick. `python -m tests` and plain `pytest` run these, and the command `rest` all others.

A test is quick unless it has one of three markers:

    slow        it computes for more than a second, with all its parameters; all of tests/sim has it
    peers       it needs Redis, Valkey or one of their tools; `peers.needs` sets it
    processes   it starts real nodes or other programs

The marker `smoke` cancels `slow` and `processes`. A few tests of each area have it.
"""

QUICK = "not peers and (smoke or not (slow or processes))"
REST = f"not ({QUICK})"
ALL = f"({QUICK}) or {REST}"
SEED = "1"
"""The quick run checks an installation or a change, so it must not fail by chance."""
