"""Operations that S3 itself lacks: bucket snapshots, and MinIO's event streams and replication status."""
