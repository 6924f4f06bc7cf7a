"""Reads of catalog files from outside a server, for checks and backups."""
