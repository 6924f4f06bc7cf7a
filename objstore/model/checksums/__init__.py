"""S3's checksum algorithms, and the computation and combination of digests."""
