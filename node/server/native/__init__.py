"""Runs commands with compiled handlers, and passes all others to the Python code around it.

- `client_input.pyx`: runs commands straight from the bytes that a client sent. Start here.
- `dispatch.pyx`: checks, runs, times and propagates them.
- `scripts.pyx`: runs scripts and their commands, and hands them over to Python if necessary.
- `transactions.pyx`: does the same for transactions.
- `permissions.pyx`: checks ACL rules.
- `commands.pyx`: finds the commands that have a compiled handler, and holds their statistics.
"""
