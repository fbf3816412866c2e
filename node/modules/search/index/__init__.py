"""The structures that find documents. Start with `search_index.py`.

Each document has a small number, its *id*, which is reused after it has gone. Lookups return numpy arrays of
ids.
"""
