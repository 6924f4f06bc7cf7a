"""Admin API operations on buckets: listings, lifecycle, compression, the change feed and reports."""
