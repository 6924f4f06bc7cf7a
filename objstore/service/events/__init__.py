"""Bucket events: the change log, the change feed, notifications and event streams."""
