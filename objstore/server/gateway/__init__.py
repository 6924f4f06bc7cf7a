"""The S3 gateway: the components of every process that serves S3."""
