"""Makes the rows of a reply from the matches of a query. Start with `ranking.py`."""
