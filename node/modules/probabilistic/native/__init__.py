"""The C types of the loops."""
