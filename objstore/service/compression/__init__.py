"""What compression has saved, and the compression of stored objects."""
