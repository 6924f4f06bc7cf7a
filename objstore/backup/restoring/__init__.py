"""The restore of a backup into empty directories."""
