"""Runs commands with compiled handlers, and asks the Python code around it about all others.

- `client_input.pyx`: the loop over a client's commands, which `requests.pxd` reads. Start here.
- `dispatch.pyx`: runs one command, with `checks.pyx`, `writes.pyx` and `timing.pyx`.
- `scripts.pyx` and `transactions.pyx`: run several as one.
- `waiters.pyx`: blocks clients on keys, and serves them. `output.pyx` queues their replies, and messages.
- `acknowledgments.pyx` and `stream_input.pyx`: read what a replica and a primary send to each other.
- `imported_writes.pyx`: runs what the source of a slot migration sends.
- `publishing.pyx`: the handlers of PUBLISH and SPUBLISH.
- `commands.pyx`: finds a command, and holds its statistics.
"""
