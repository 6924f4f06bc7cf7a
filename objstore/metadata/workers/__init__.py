"""Catalog access for worker processes, which do not own its files."""
