"""Admin API operations on bucket replication, outbound targets and imports."""
