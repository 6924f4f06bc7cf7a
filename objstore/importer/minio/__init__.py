"""The reader of a stopped MinIO's drives. `docs/formats/minio.md` describes their format."""
