"""Translation of MinIO's variables and volume arguments into settings, for `objstore-node server`."""
