"""The `objstore-node cluster` commands."""
