"""What FT.AGGREGATE does with its rows. They flow through the stages in `batches.py`: start there."""
