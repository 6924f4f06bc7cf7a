"""A reference model of S3, and the drivers that run the same requests against it and against real servers."""
