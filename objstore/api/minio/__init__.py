"""The MinIO admin API, as an adapter over IAM, bucket quotas and the node status. Loaded on first use."""
