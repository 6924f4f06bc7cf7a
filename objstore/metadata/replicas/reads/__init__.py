"""Lookups in the replicas of a standalone store."""
