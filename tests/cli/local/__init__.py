"""`shoal up`, and the commands for its servers."""
