"""The liveness phase: one fault stays for good, and clients' writes decide whether the cluster is available.

- `gray_failures` leaves a node alive but useless. Start there.
- `disasters` destroys volumes, and follows the advice of `shoal why`.
- `probes` has the clients, and `reports` compares the tools' output with what those see.
"""
