"""Runs commands with compiled handlers, and asks the Python code around it about all others.

- `client_input.pyx`: the loop over a client's commands, which `requests.pxd` reads. Start here.
- `dispatch.pyx`: runs one command, with `checks.pyx`, `writes.pyx` and `timing.pyx`.
- `scripts.pyx` and `transactions.pyx`: run several as one.
- `commands.pyx`: finds a command, and holds its statistics.
"""
