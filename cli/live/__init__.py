"""The live views. monitor.py turns each survey into an overview.py, which both views show.

- `shoal dashboard`: web.py serves page.html with page.css and page.js inlined.
- `shoal top`: screen.py draws, keyboard.py reads the keys, and selection.py interprets them.
"""
