"""Who votes (agreement.py, then selection.py), and the record that those nodes keep (keepers.py)."""
