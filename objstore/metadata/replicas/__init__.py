"""The replicated catalog, used with three or more data directories."""
