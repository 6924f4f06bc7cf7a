"""The choice of each partition's leader and members."""
