"""`shoal run`: a server of the Python API that lives as long as one command.

It takes two processes, so that either one cleans up when the other is killed.

- runner.py: the process that the user starts. It runs the command and passes signals on. Start here.
- owner.py: the process that owns the nodes. It has its own session, where no Ctrl-C or Ctrl-Z arrives.
- kinds.py: the server that the options ask for, and how others find it.
- door.py, actions.py: how the tool inside the run reaches the owner, and what it can ask for.
- process_tree.py: the processes that the command has started.

Commands that only read or connect need no door. They find a cluster.json through `local/current_run.py`.
"""
