"""Who votes (agreement.py, then selection.py), and the record that they keep (keepers.py, compaction.py)."""
