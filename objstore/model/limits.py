"""Fixed limits of the store, each with its unit and its reason.

Values that S3 or a storage format fixes are constants here. Values that an operator may tune are settings (`config/settings/`).
"""

from __future__ import annotations

from typing import Final

from objstore.model.errors import check

__all__ = [
    "BODY_XML_BYTES_MAX",
    "BUCKETS_PER_PAGE_MAX",
    "BUCKET_POLICY_BYTES_MAX",
    "BUCKET_TAGS_MAX",
    "CHUNK_HEADER_BYTES_MAX",
    "CLOCK_SKEW_MS_MAX",
    "COMPLETE_XML_BYTES_MAX",
    "CONFIGURATION_VALUE_CHARACTERS_MAX",
    "COPY_SOURCE_BYTES_MAX",
    "CORS_RULES_MAX",
    "CORS_XML_BYTES_MAX",
    "DELETE_KEYS_MAX",
    "DELETE_XML_BYTES_MAX",
    "DONE_UPLOAD_KEPT_MS",
    "FORM_FIELDS_BYTES_MAX",
    "HEADER_SECTION_BYTES_MAX",
    "INLINE_BYTES_ALONE",
    "INLINE_BYTES_MAX",
    "INLINE_BYTES_REPLICATED",
    "KEY_BYTES_MAX",
    "LIFECYCLE_RULES_MAX",
    "LIST_KEYS_MAX",
    "OBJECT_TAGS_MAX",
    "PARTS_MAX",
    "PART_BYTES_MAX",
    "PART_BYTES_MIN",
    "PRESIGNED_EXPIRES_S_MAX",
    "REDIRECT_LOCATION_BYTES_MAX",
    "RETENTION_DAYS_MAX",
    "RETENTION_YEARS_MAX",
    "SINGLE_PUT_BYTES_MAX",
    "SLICE_ROWS_MAX",
    "SNAPSHOTS_MAX",
    "TAG_KEY_UNITS_MAX",
    "TAG_VALUE_UNITS_MAX",
    "TRAILER_BYTES_MAX",
    "USER_METADATA_BYTES_MAX",
    "XML_DEPTH_MAX",
]

KIB: Final = 1024
MIB: Final = 1024 * KIB
GIB: Final = 1024 * MIB

KEY_BYTES_MAX: Final = 1024
"""Maximum length of an object key, in UTF-8 after URL decoding; S3 rule 1.2.6."""
HEADER_SECTION_BYTES_MAX: Final = 8 * KIB
"""Maximum total size of a request's headers, without the request line; S3 rule 1.6.6."""
USER_METADATA_BYTES_MAX: Final = 2 * KIB
"""Maximum size of user metadata (`x-amz-meta-*`): names without the prefix, plus values, in UTF-8; S3 rule 4.6.2."""
REDIRECT_LOCATION_BYTES_MAX: Final = 2 * KIB
"""Maximum length of `x-amz-website-redirect-location`; S3 rule 4.4.4."""

BODY_XML_BYTES_MAX: Final = 1 * MIB
"""Maximum size of an XML request body, unless another limit is listed; S3 rule 1.6.4."""
DELETE_XML_BYTES_MAX: Final = 2 * MIB
"""Maximum size of a DeleteObjects request body; S3 rule 1.6.4."""
COMPLETE_XML_BYTES_MAX: Final = 4 * MIB
"""Maximum size of a CompleteMultipartUpload request body. Indented XML for 10,000 parts with checksums takes about 2.5 MiB."""
CONFIGURATION_VALUE_CHARACTERS_MAX: Final = 2048
"""Maximum length of any one value in a bucket configuration, such as a replication `Role`; that of the longest ARN."""
CORS_XML_BYTES_MAX: Final = 64 * KIB
"""Maximum size of a CORS configuration, as in AWS S3."""
BUCKET_POLICY_BYTES_MAX: Final = 20 * KIB
"""Maximum size of a bucket policy, as sent; S3 rule 6.3.1."""
XML_DEPTH_MAX: Final = 16
"""Maximum nesting depth of an XML request body."""

FORM_FIELDS_BYTES_MAX: Final = 20 * KIB
"""Maximum size of the fields before the file in a POST form upload; S3 rule 2.6.1."""
CHUNK_HEADER_BYTES_MAX: Final = 1 * KIB
"""Maximum length of a chunk header in an aws-chunked body; S3 rule 2.4.8."""
TRAILER_BYTES_MAX: Final = 16 * KIB
"""Maximum size of the trailer of an aws-chunked body; S3 rule 2.4.8."""

SINGLE_PUT_BYTES_MAX: Final = 5 * GIB
"""Maximum size of an object uploaded in one request; S3 rule 1.6.3."""
PART_BYTES_MAX: Final = 5 * GIB
"""Maximum size of a part in a multipart upload; S3 rule 1.6.3."""
PART_BYTES_MIN: Final = 5 * MIB
"""Minimum size of every part except the last, checked by CompleteMultipartUpload; S3 rule 4.11.4."""
COPY_SOURCE_BYTES_MAX: Final = 5 * GIB
"""Maximum source size for CopyObject. Use a multipart copy for larger objects; S3 rule 1.6.3."""
PARTS_MAX: Final = 10_000
"""Maximum number of parts in a multipart upload, and the highest part number; S3 rule 4.11.3."""

LIST_KEYS_MAX: Final = 1_000
"""Maximum entries per page when listing objects, versions, multipart uploads or parts; S3 rule 5.1.6."""
BUCKETS_PER_PAGE_MAX: Final = 10_000
"""Maximum buckets per page of ListBuckets; S3 rule 5.6.2."""
DELETE_KEYS_MAX: Final = 1_000
"""Maximum keys per DeleteObjects request; S3 rule 4.14.3."""
OBJECT_TAGS_MAX: Final = 10
"""Maximum tags per object; S3 rule 4.8.1."""
BUCKET_TAGS_MAX: Final = 50
"""Maximum tags per bucket; S3 rule 4.8.1."""
TAG_KEY_UNITS_MAX: Final = 128
"""Maximum length of a tag key, in UTF-16 code units; S3 rule 4.8.1."""
TAG_VALUE_UNITS_MAX: Final = 256
"""Maximum length of a tag value, in UTF-16 code units; S3 rule 4.8.1."""
LIFECYCLE_RULES_MAX: Final = 1_000
"""Maximum number of rules in a lifecycle configuration; S3 rule 6.6.1."""
SNAPSHOTS_MAX: Final = 1_000
"""Maximum snapshots per bucket."""
CORS_RULES_MAX: Final = 100
"""Maximum CORS rules per bucket; S3 rule 6.5.1."""

RETENTION_DAYS_MAX: Final = 36_500
"""Longest default retention period of a bucket, in days; S3 rule 4.16.3."""
RETENTION_YEARS_MAX: Final = 100
"""Longest default retention period of a bucket, in years; S3 rule 4.16.3."""
CLOCK_SKEW_MS_MAX: Final = 15 * 60 * 1000
"""Maximum clock skew between a client and the server, in either direction; S3 rule 2.2.11."""
PRESIGNED_EXPIRES_S_MAX: Final = 7 * 24 * 3600
"""Maximum lifetime of a presigned URL; S3 rule 2.3.3."""

INLINE_BYTES_ALONE: Final = 128 * KIB
"""Default `inline_limit_bytes` with one or two directories. Objects up to this size are stored inline in the catalog."""
INLINE_BYTES_REPLICATED: Final = 16 * KIB
"""Default `inline_limit_bytes` with a replicated catalog (three or more directories, or a cluster)."""
INLINE_BYTES_MAX: Final = 128 * KIB
"""Maximum `inline_limit_bytes`, because inline data is sent through the log to every replica."""
SLICE_ROWS_MAX: Final = 2_000
"""Maximum rows per catalog read transaction. A longer one would prevent resets of the write-ahead log."""
DONE_UPLOAD_KEPT_MS: Final = 7 * 24 * 3600 * 1000
"""Time during which a retry of a successful CompleteMultipartUpload gets the same response."""

check(
    INLINE_BYTES_REPLICATED <= INLINE_BYTES_ALONE <= INLINE_BYTES_MAX,
    "an inline size exceeds its limit",
)
check(LIST_KEYS_MAX < SLICE_ROWS_MAX, "one page of a listing must fit into one slice")
check(PART_BYTES_MIN < PART_BYTES_MAX <= SINGLE_PUT_BYTES_MAX, "part sizes are out of order")
