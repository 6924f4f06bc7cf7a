"""Request decoders: validate arguments, headers and documents, raise S3's errors, and return typed inputs.

A decoder receives the request and its document, parsed and with digests verified, or None if there is no document. It validates
only the form; existence and authorization are checked elsewhere. Presigned URL parameters that stand for headers are already in
`request.headers`. Object bodies never reach a decoder.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from objstore.s3.decode import buckets, listing, multipart, objects, settings
from objstore.s3.objects.merge_batch import decode_batch
from objstore.s3.operation import Decoder

__all__ = ["DECODERS"]

DECODERS: Final[Mapping[str, Decoder]] = {
    "AbortMultipartUpload": multipart.abort_multipart_upload,
    "CompleteMultipartUpload": multipart.complete_multipart_upload,
    "CopyObject": objects.copy_object,
    "CreateBucket": buckets.create_bucket,
    "CreateMultipartUpload": multipart.create_multipart_upload,
    "DeleteBucket": buckets.bucket_input,
    "DeleteBucketPolicy": buckets.bucket_input,
    "DeleteBucketTagging": buckets.bucket_input,
    "DeleteObject": objects.delete_object,
    "DeleteObjectTagging": objects.object_input,
    "DeleteObjects": objects.delete_objects,
    "GetBucketAcl": buckets.bucket_input,
    "GetBucketLocation": buckets.bucket_input,
    "GetBucketPolicy": buckets.bucket_input,
    "GetBucketPolicyStatus": buckets.bucket_input,
    "GetBucketQuota": buckets.bucket_input,
    "GetBucketTagging": buckets.bucket_input,
    "GetBucketVersioning": buckets.bucket_input,
    "GetObject": objects.get_object,
    "GetObjectAcl": objects.object_input,
    "GetObjectAttributes": objects.get_object_attributes,
    "GetObjectLegalHold": objects.object_input,
    "GetObjectRetention": objects.object_input,
    "GetObjectTagging": objects.object_input,
    "HeadBucket": buckets.bucket_input,
    "HeadObject": objects.get_object,
    "ListBuckets": buckets.list_buckets,
    "ListMultipartUploads": listing.list_multipart_uploads,
    "ListObjectVersions": listing.list_object_versions,
    "ListObjects": listing.list_objects,
    "ListObjectsV2": listing.list_objects,
    "ListParts": multipart.list_parts,
    "ListTagsForResource": buckets.bucket_input,
    "MergeVersions": decode_batch,
    "PostObject": objects.post_object,
    "PreflightRequest": buckets.preflight,
    "PutBucketAcl": settings.put_acl,
    "PutBucketPolicy": settings.put_policy,
    "PutBucketQuota": settings.put_quota,
    "PutBucketTagging": settings.put_bucket_tagging,
    "PutBucketVersioning": buckets.put_bucket_versioning,
    "PutObject": objects.put_object,
    "PutObjectAcl": settings.put_acl,
    "PutObjectLegalHold": settings.put_object_legal_hold,
    "PutObjectRetention": settings.put_object_retention,
    "PutObjectTagging": settings.put_object_tagging,
    "RenameObject": objects.rename_object,
    "RestoreObject": objects.restore_object,
    "TagResource": settings.tag_resource,
    "UntagResource": settings.untag_resource,
    "UpdateObjectEncryption": settings.update_object_encryption,
    "UploadPart": multipart.upload_part,
    "UploadPartCopy": multipart.upload_part_copy,
    **settings.UNSET_DECODERS,
}
"""By the name of the operation."""
