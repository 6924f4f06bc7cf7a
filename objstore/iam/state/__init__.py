"""The IAM records in the control store, and the in-memory directory that requests read."""
