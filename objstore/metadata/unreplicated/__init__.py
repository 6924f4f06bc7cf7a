"""The writer of an unreplicated, single-file catalog, used with one or two data directories."""
