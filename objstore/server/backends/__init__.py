"""Storage backends: what differs between one directory, several directories and a cluster."""
