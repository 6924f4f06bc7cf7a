"""The object data in a backup: how shard files are read, linked, copied and verified."""
