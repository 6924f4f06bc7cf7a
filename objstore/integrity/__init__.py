"""Consistency checks, backup and restore."""
