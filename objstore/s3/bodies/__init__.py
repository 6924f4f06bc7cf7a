"""Incremental decoders for the framings of request bodies (aws-chunked and multipart forms), without I/O."""
