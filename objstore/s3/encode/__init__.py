"""Response encoders: turn typed outputs into the status, headers and document of every successful response.

Encoders make no decisions. The output says whether to show a version, whether a page is truncated and whether to return a
checksum. `objstore.s3.errors` renders errors. Object data never reaches an encoder: GET and HEAD share one, and the caller
streams the body.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from objstore.s3.encode import buckets, listing, multipart, objects, settings
from objstore.s3.objects.merge_batch import encode_outcomes
from objstore.s3.operation import Encoder
from objstore.s3.unset import DELETES_OF_NOTHING, UNSET_SETTINGS

__all__ = ["ENCODERS"]

ENCODERS: Final[Mapping[str, Encoder]] = {
    "AbortMultipartUpload": objects.done_without_content,
    "CompleteMultipartUpload": multipart.complete_multipart_upload,
    "CopyObject": objects.copy_object,
    "CreateBucket": buckets.create_bucket,
    "CreateMultipartUpload": multipart.create_multipart_upload,
    "DeleteBucket": objects.done_without_content,
    "DeleteBucketPolicy": objects.done_without_content,
    "DeleteBucketTagging": objects.done_without_content,
    "DeleteObject": objects.delete_object,
    "DeleteObjectTagging": objects.done_without_content,
    "DeleteObjects": objects.delete_objects,
    "GetBucketAcl": settings.acl,
    "GetBucketLocation": buckets.get_bucket_location,
    "GetBucketPolicy": settings.policy,
    "GetBucketPolicyStatus": settings.policy_status,
    "GetBucketQuota": settings.quota,
    "GetBucketTagging": objects.tagging,
    "GetBucketVersioning": buckets.get_bucket_versioning,
    "GetObject": objects.object_head,
    "GetObjectAcl": settings.acl,
    "GetObjectAttributes": objects.get_object_attributes,
    "GetObjectLegalHold": settings.legal_hold,
    "GetObjectRetention": settings.retention,
    "GetObjectTagging": objects.tagging,
    "HeadBucket": buckets.head_bucket,
    "HeadObject": objects.object_head,
    "ListBuckets": buckets.list_buckets,
    "ListMultipartUploads": listing.list_multipart_uploads,
    "ListObjectVersions": listing.list_object_versions,
    "ListObjects": listing.list_objects,
    "ListObjectsV2": listing.list_objects,
    "ListParts": multipart.list_parts,
    "ListTagsForResource": objects.resource_tags,
    "MergeVersions": encode_outcomes,
    "PostObject": objects.post_object,
    "PreflightRequest": buckets.preflight,
    "PutBucketAcl": objects.done,
    "PutBucketPolicy": objects.done_without_content,
    "PutBucketQuota": objects.done,
    "PutBucketTagging": objects.done_without_content,
    "PutBucketVersioning": objects.done,
    "PutObject": objects.put_object,
    "PutObjectAcl": objects.done,
    "PutObjectLegalHold": objects.done,
    "PutObjectRetention": objects.done,
    "PutObjectTagging": objects.done,
    "RenameObject": objects.done,
    "RestoreObject": objects.done,
    "TagResource": objects.done_without_content,
    "UntagResource": objects.done_without_content,
    "UpdateObjectEncryption": objects.done,
    "UploadPart": multipart.upload_part,
    "UploadPartCopy": multipart.upload_part_copy,
    **dict.fromkeys((row.get for row in UNSET_SETTINGS), settings.unset_setting),
    **dict.fromkeys(DELETES_OF_NOTHING, objects.done_without_content),
}
"""By the name of the operation."""
