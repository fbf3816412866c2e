"""The C types of the loops of time series."""
