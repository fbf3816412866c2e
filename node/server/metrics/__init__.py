"""The node's state as Prometheus metrics, under the names that redis_exporter uses.

Start with `collectors.py`. Values are read when they are requested, so commands pay nothing for them.
`readiness.py` answers the readiness probe.
"""
