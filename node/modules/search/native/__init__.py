"""The C types with which the `*_loops.py` files of search are compiled."""
