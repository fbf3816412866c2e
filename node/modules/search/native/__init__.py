"""The C types with which the inner loops of search are compiled."""
