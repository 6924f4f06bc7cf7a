"""objstore: an S3-compatible object store in Python."""

__version__ = "0.2.0"
__all__ = ["__version__"]
