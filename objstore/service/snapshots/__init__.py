"""Bucket snapshots: their creation and deletion in all partitions, and their S3 operations."""
