"""The live views. monitor.py turns each poll into an overview.py, which both views show.

- Its parts come from node_rows.py, totals.py, workload.py, heat.py and moves.py.
- `shoal dashboard`: web.py serves the files in page/, where main.js is the start.
  key_lookup.py reads the key that the user asks about, and `shoal.cli.sizes` finds what is large.
- `shoal top`: screen.py draws, keyboard.py reads the keys, and selection.py interprets them.
"""
