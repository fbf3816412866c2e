"""Records the commands of a test's clients, and injects faults into them.

Only `runtime/embedded_rules.py` uses this package, on behalf of the process that owns an embedded node.

- interceptor.py: sees each command, and decides whether a fault fires. Start here.
- kinds.py: one declaration for each kind of fault: which commands are exposed to it, and what it does.
- state.py: a fault, an intercepted command, and the lasting effects of faults.
- recording.py: the description of a command that the owner reads.
- deliveries.py: whether a command has taken a message from a queue, judged by its reply.
"""
