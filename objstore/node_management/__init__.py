"""Cluster membership: bootstrap, join, ring changes, removal and recovery."""
