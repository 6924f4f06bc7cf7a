"""Bucket quotas and account quotas."""
