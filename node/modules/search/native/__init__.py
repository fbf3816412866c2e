"""The C types of the loops that build an index."""
