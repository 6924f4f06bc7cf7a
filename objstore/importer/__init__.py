"""`objstore-node import`: a client that copies an S3 server or a directory into objstore. See DESIGN.md."""
