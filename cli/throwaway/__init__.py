"""`shoal run`: a server of the Python API that lives as long as one command.

It takes two processes, so that either one cleans up when the other is killed.

- runner.py: the process that the user starts. It runs the command and passes signals on. Start here.
- supervisor.py: the process that runs the nodes. It has its own session, where no Ctrl-C or Ctrl-Z arrives.
- checks.py: exploring and the cluster check, in the runner's process.
- emulation.py: the report of `--emulate`, in the runner's process too.
- server.py: the server that the options ask for, and how others find it.
- actions.py: what commands inside the run can request through the supervisor's control socket.

Commands that only read or connect find a cluster.json instead, through `local/current_run.py`.
"""
