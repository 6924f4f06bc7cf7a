"""Compression of object data: the stored format, and streams that write and read it."""
