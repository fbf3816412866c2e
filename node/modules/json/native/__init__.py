"""The compiled `text_loops.py`."""
