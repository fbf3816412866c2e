"""The client protocol, RESP2 and RESP3, without any I/O.

- `replies.py`: the values that commands return. Start here.
- `parser.py`, `inline.py`, `limits.py`: bytes to argument vectors.
- `writer.py`, `bulk_strings.py`, `floats.py`: replies and commands to bytes.
- `hidden_characters.py`: a hint for a rejected line of a file.

This is the lowest layer of a node. Of Shoal, it imports only `shoal.support` and `node/implementation.py`.
"""
