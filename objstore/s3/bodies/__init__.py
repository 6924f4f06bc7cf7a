"""Incremental decoders for the framings of request bodies (aws-chunked and multipart forms), without I/O."""

from objstore.s3.bodies.aws_chunked import AwsChunkedDecoder

__all__ = ["AwsChunkedDecoder"]
