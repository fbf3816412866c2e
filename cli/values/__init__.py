"""Reading a key's value in a form that is the same on all servers, to tell whether two values are equal.

- whole_values.py: small values, in one reply each.
- chunks.py: large strings, lists, sets, hashes and sorted sets.
- digests.py: a digest of a value of any type and size.
- module_payloads.py: the DUMP payloads of modules.
- fingerprints.py: the hash functions, which also fill an import's journal.

This package may import `topology` and `network`.
"""
