"""The creation of a backup, from a standalone store or from a running cluster."""
