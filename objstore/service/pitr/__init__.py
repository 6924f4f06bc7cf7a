"""Point-in-time restore of a bucket or prefix, and the restore window. `docs/restore.md` describes the behavior."""
