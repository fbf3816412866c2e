"""The format of nodes.conf. config_file.py reads and writes it, and config_checks.py checks it."""
