"""The write path, which every change that a client makes to an object passes. Start with `path`."""
