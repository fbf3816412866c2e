"""The compiled `text_loops.py` and `node_loops.py`."""
