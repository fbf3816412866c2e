"""Reading a key's value in a form that is the same on all servers, to tell whether two values are equal.

- comparison.py: the comparison of `compare`, `import`, `restore`, `fix` and `reshard`. Start here.
- whole_values.py, hyperloglogs.py: small values, in one reply each.
- chunks.py: large strings, lists, sets, hashes and sorted sets.
- digests.py: a digest of a value of any type and size.
- module_payloads.py: the DUMP payloads of modules.
- fingerprints.py: the hash functions, which also fill an import's journal.

This package may import `topology`, `console` and `network`.
"""
