"""The C code that the loops of several modules share."""
