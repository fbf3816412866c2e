"""The query language: `parser.py` makes a tree of `nodes.py`, and `planner.py` turns that into `steps.py`."""
