"""Admin API operations that protect data: backups, snapshots, restores and master keys."""
