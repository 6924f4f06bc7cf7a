"""Lifecycle rules, and their evaluation for a version or an upload."""
