"""The compiled parser and writer. `buffer.pxd` has the byte types that all compiled modules share."""
