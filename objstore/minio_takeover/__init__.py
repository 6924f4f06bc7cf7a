"""The in-place import: a server that starts on MinIO's volumes, and the later removal of MinIO's files."""
