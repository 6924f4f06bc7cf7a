"""What is compressed, what that has saved, and the compression of stored objects."""
