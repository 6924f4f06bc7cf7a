"""Catalog access for worker processes. Only the main process writes the catalog files."""
