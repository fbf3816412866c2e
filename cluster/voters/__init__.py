"""Who votes (reconfiguration.py, then selection.py), and the record that they keep (keepers.py, compaction.py)."""
