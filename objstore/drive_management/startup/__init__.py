"""The inspection of the data directories at startup, and the plan that follows from it. Nothing here changes a directory."""
