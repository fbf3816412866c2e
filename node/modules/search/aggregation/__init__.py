"""What FT.AGGREGATE does with its rows: `pipeline.py` has the stages."""
