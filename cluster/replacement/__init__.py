"""The replacement of a single shard's lost node by an empty one at the same address.

Start with vacancies.py (the primary's side), then newcomer.py (the new node's).
"""
