"""The headers and documents that describe an object: checksums, conditions, ranges, encryption, tags and locks."""
