"""FT.HYBRID: an aggregation whose rows are the best matches of a text query and of a vector search."""
