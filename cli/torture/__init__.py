"""`shoal torture`: test a cluster under faults, and compare its data with what its clients saw.

- workload.py, history.py, checkers.py: the operations and their checks. The simulator uses them too.
- rounds.py: runs one round. Start here.
- plan.py, faults.py: choose the faults and inject them.
- planned/: rounds of planned operations, with a workload of their own.
- testbed.py, proxies.py, clients.py: the processes, the network between them and their load.
- filler.py, full_nodes.py: keep the nodes at `maxmemory`.
- spared_node.py, footprints.py: look for leaks on a node that is never killed.
- convergence.py: waits for the cluster to recover, and reads its data.
- results.py, report.py: judge a round and print it.
"""
