"""The data directories of a node: discovery, startup plan and health monitoring."""
