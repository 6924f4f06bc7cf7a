"""Bucket operations, and the configurations that need more than storage: policy, CORS and lifecycle."""
