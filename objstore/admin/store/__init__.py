"""Admin API operations on the whole store: its drives, nodes, capacity, jobs and setup file."""
