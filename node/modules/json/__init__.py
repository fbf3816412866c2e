"""The JSON type. `docs/reference/json.md` is its manual.

- The commands: `declarations.py`, then `reading.py`, `writing.py`, `scalars.py` and `arrays.py`.
- How a document is stored: `nodes.py`, and `document.py` for its saved forms.
- Paths: `path_parser.py`, `paths.py` and `filters.py`.
- The compiled loops: `text_loops.py` and `node_loops.py`.
- What search uses: `api.py`.
"""
