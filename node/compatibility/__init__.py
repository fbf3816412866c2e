"""Keeps plug-ins working that import a node's internals, as version 0.1 invited them to.

- `moved_modules.py`: the import hook for former paths. Start here.
- `old_names.py`: adds former names to today's modules and classes.
- `deprecation.py`: the warning for each use of a former name.
- `old_methods.py` and the other modules: what no name of today's stands for.

No other code imports this package, except to install the hook and to load plug-ins. So a node without
plug-ins does not have these names, and Shoal's own code cannot depend on them.
"""
