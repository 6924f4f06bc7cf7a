"""The request side of bucket replication and import: rules, status, and the versions that arrive from another store."""
