"""The declarations of all directives, one module per subject.

Every directive of Redis 7.0 is here, so that a configuration file written for Redis starts a node. Defaults
are Redis's unless the declaration explains the difference. A directive that does nothing in Shoal gives the
reason in its `caveat`.

Start with `network.py`. Of `config/`, they import only `directive_types.py` and `directive_syntax.py`.
"""
