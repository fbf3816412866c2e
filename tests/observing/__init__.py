"""`shoal why`, `shoal events`, `shoal top` and `shoal dashboard`, on real nodes."""
