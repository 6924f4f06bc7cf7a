"""Bucket rows of the operations table: all 83 bucket operations of the S3 service model, implemented or not.

An unimplemented operation needs a row too: without one, `DELETE /B?lifecycle` would resolve to DeleteBucket.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from objstore.model.limits import CORS_XML_BYTES_MAX, DELETE_XML_BYTES_MAX
from objstore.s3.operation import Access, BodyKind, Further, Operation, row
from objstore.s3.routing.operations_object import BYPASS, GRANTS

__all__ = ["BUCKET_OPERATIONS"]

ACCOUNT = Access.ACCOUNT
LIST = Access.LIST
READ = Access.READ
WRITE = Access.WRITE
XML = BodyKind.XML
TEXT = BodyKind.TEXT

_owner = partial(row, access=Access.OWNER)
_owner_put = partial(row, access=Access.OWNER, body=XML, needs_checksum=True)
"""A row for an operation with which the owner stores an XML document that must have a checksum."""

_WITH_LOCK: Final = ("x-amz-bucket-object-lock-enabled",)
_WITH_NEW_BUCKET: Final = (
    Further("s3:PutBucketAcl", GRANTS),
    Further("s3:PutBucketVersioning", _WITH_LOCK),
    Further("s3:PutBucketObjectLockConfiguration", _WITH_LOCK),
    Further("s3:PutBucketOwnershipControls", ("x-amz-object-ownership",)),
    Further("s3:TagResource", is_in_document=True),
)
"""The additional permissions for options of CreateBucket (s3 rule 6.3.10)."""

BUCKET_OPERATIONS: Final[tuple[Operation, ...]] = (
    _owner("DeleteBucket", "DELETE /B", "s3:DeleteBucket", handler="delete_bucket"),
    row(
        "ListObjects",
        "GET /B",
        "s3:ListBucket",
        LIST,
        parameters="delimiter encoding-type marker max-keys prefix",
        names_region=True,
        handler="list_objects",
    ),
    row(
        "HeadBucket",
        "HEAD /B",
        "s3:ListBucket",
        LIST,
        names_region=True,
        handler="head_bucket",
    ),
    row(
        "CreateBucket",
        "PUT /B",
        "s3:CreateBucket",
        ACCOUNT,
        body=XML,
        handler="create_bucket",
        further=_WITH_NEW_BUCKET,
    ),
    _owner("GetBucketAbac", "GET /B?abac", "s3:GetBucketAbac"),
    _owner("PutBucketAbac", "PUT /B?abac", "s3:PutBucketAbac", body=XML),
    _owner(
        "GetBucketAccelerateConfiguration", "GET /B?accelerate", "s3:GetAccelerateConfiguration"
    ),
    _owner(
        "PutBucketAccelerateConfiguration",
        "PUT /B?accelerate",
        "s3:PutAccelerateConfiguration",
        body=XML,
    ),
    _owner("GetBucketAcl", "GET /B?acl", "s3:GetBucketAcl", handler="get_bucket_acl"),
    _owner_put("PutBucketAcl", "PUT /B?acl", "s3:PutBucketAcl", handler="put_bucket_acl"),
    _owner(
        "DeleteBucketAnalyticsConfiguration",
        "DELETE /B?analytics&{id}",
        "s3:PutAnalyticsConfiguration",
    ),
    _owner(
        "GetBucketAnalyticsConfiguration", "GET /B?analytics&{id}", "s3:GetAnalyticsConfiguration"
    ),
    _owner(
        "ListBucketAnalyticsConfigurations",
        "GET /B?analytics",
        "s3:GetAnalyticsConfiguration",
        parameters="continuation-token",
    ),
    _owner(
        "PutBucketAnalyticsConfiguration",
        "PUT /B?analytics&{id}",
        "s3:PutAnalyticsConfiguration",
        body=XML,
        success_status=204,
    ),
    _owner("DeleteBucketCors", "DELETE /B?cors", "s3:PutBucketCORS"),
    _owner("GetBucketCors", "GET /B?cors", "s3:GetBucketCORS"),
    _owner_put(
        "PutBucketCors", "PUT /B?cors", "s3:PutBucketCORS", body_bytes_max=CORS_XML_BYTES_MAX
    ),
    # AWS gives these two their own actions, but a node of release 0.4.0 cannot load a bucket policy that names them.
    _owner(
        "GetBucketDefaultStorageClass",
        "GET /B?default-storage-class",
        "s3:GetIntelligentTieringConfiguration",
    ),
    _owner_put(
        "PutBucketDefaultStorageClass",
        "PUT /B?default-storage-class",
        "s3:PutIntelligentTieringConfiguration",
    ),
    row(
        "DeleteObjects",
        "POST /B?delete",
        "s3:DeleteObject",
        WRITE,
        version_action="s3:DeleteObjectVersion",
        further=(BYPASS,),
        body=XML,
        body_bytes_max=DELETE_XML_BYTES_MAX,
        needs_checksum=True,
        handler="delete_objects",
    ),
    _owner("DeleteBucketEncryption", "DELETE /B?encryption", "s3:PutEncryptionConfiguration"),
    _owner("GetBucketEncryption", "GET /B?encryption", "s3:GetEncryptionConfiguration"),
    _owner_put("PutBucketEncryption", "PUT /B?encryption", "s3:PutEncryptionConfiguration"),
    _owner(
        "DeleteBucketIntelligentTieringConfiguration",
        "DELETE /B?intelligent-tiering&{id}",
        "s3:PutIntelligentTieringConfiguration",
    ),
    _owner(
        "GetBucketIntelligentTieringConfiguration",
        "GET /B?intelligent-tiering&{id}",
        "s3:GetIntelligentTieringConfiguration",
    ),
    _owner(
        "ListBucketIntelligentTieringConfigurations",
        "GET /B?intelligent-tiering",
        "s3:GetIntelligentTieringConfiguration",
        parameters="continuation-token",
    ),
    _owner(
        "PutBucketIntelligentTieringConfiguration",
        "PUT /B?intelligent-tiering&{id}",
        "s3:PutIntelligentTieringConfiguration",
        body=XML,
        success_status=204,
    ),
    _owner(
        "DeleteBucketInventoryConfiguration",
        "DELETE /B?inventory&{id}",
        "s3:PutInventoryConfiguration",
    ),
    _owner(
        "GetBucketInventoryConfiguration", "GET /B?inventory&{id}", "s3:GetInventoryConfiguration"
    ),
    _owner(
        "ListBucketInventoryConfigurations",
        "GET /B?inventory",
        "s3:GetInventoryConfiguration",
        parameters="continuation-token",
    ),
    _owner(
        "PutBucketInventoryConfiguration",
        "PUT /B?inventory&{id}",
        "s3:PutInventoryConfiguration",
        body=XML,
        success_status=204,
    ),
    _owner("DeleteBucketLifecycle", "DELETE /B?lifecycle", "s3:PutLifecycleConfiguration"),
    _owner(
        "GetBucketLifecycle",
        "GET /B?lifecycle",
        "s3:GetLifecycleConfiguration",
        superseded_by="GetBucketLifecycleConfiguration",
    ),
    _owner("GetBucketLifecycleConfiguration", "GET /B?lifecycle", "s3:GetLifecycleConfiguration"),
    _owner_put(
        "PutBucketLifecycle",
        "PUT /B?lifecycle",
        "s3:PutLifecycleConfiguration",
        superseded_by="PutBucketLifecycleConfiguration",
    ),
    _owner_put(
        "PutBucketLifecycleConfiguration", "PUT /B?lifecycle", "s3:PutLifecycleConfiguration"
    ),
    row(
        "ListObjectsV2",
        "GET /B?list-type=2",
        "s3:ListBucket",
        LIST,
        parameters="delimiter encoding-type max-keys prefix continuation-token fetch-owner start-after",
        names_region=True,
        handler="list_objects",
    ),
    row(
        "GetBucketLocation",
        "GET /B?location",
        "s3:GetBucketLocation",
        READ,
        handler="get_bucket_location",
    ),
    _owner("GetBucketLogging", "GET /B?logging", "s3:GetBucketLogging"),
    _owner_put("PutBucketLogging", "PUT /B?logging", "s3:PutBucketLogging"),
    _owner_put(
        "UpdateBucketMetadataAnnotationTableConfiguration",
        "PUT /B?metadataAnnotationTable",
        "s3:UpdateBucketMetadataAnnotationTableConfiguration",
    ),
    _owner(
        "DeleteBucketMetadataConfiguration",
        "DELETE /B?metadataConfiguration",
        "s3:DeleteBucketMetadataTableConfiguration",
    ),
    _owner(
        "GetBucketMetadataConfiguration",
        "GET /B?metadataConfiguration",
        "s3:GetBucketMetadataTableConfiguration",
    ),
    _owner_put(
        "CreateBucketMetadataConfiguration",
        "POST /B?metadataConfiguration",
        "s3:CreateBucketMetadataTableConfiguration",
    ),
    _owner_put(
        "UpdateBucketMetadataInventoryTableConfiguration",
        "PUT /B?metadataInventoryTable",
        "s3:UpdateBucketMetadataInventoryTableConfiguration",
    ),
    _owner_put(
        "UpdateBucketMetadataJournalTableConfiguration",
        "PUT /B?metadataJournalTable",
        "s3:UpdateBucketMetadataJournalTableConfiguration",
    ),
    _owner(
        "DeleteBucketMetadataTableConfiguration",
        "DELETE /B?metadataTable",
        "s3:DeleteBucketMetadataTableConfiguration",
    ),
    _owner(
        "GetBucketMetadataTableConfiguration",
        "GET /B?metadataTable",
        "s3:GetBucketMetadataTableConfiguration",
    ),
    _owner_put(
        "CreateBucketMetadataTableConfiguration",
        "POST /B?metadataTable",
        "s3:CreateBucketMetadataTableConfiguration",
    ),
    _owner(
        "DeleteBucketMetricsConfiguration", "DELETE /B?metrics&{id}", "s3:PutMetricsConfiguration"
    ),
    _owner("GetBucketMetricsConfiguration", "GET /B?metrics&{id}", "s3:GetMetricsConfiguration"),
    _owner(
        "ListBucketMetricsConfigurations",
        "GET /B?metrics",
        "s3:GetMetricsConfiguration",
        parameters="continuation-token",
    ),
    _owner(
        "PutBucketMetricsConfiguration",
        "PUT /B?metrics&{id}",
        "s3:PutMetricsConfiguration",
        body=XML,
        success_status=204,
    ),
    _owner(
        "GetBucketNotification",
        "GET /B?notification",
        "s3:GetBucketNotification",
        superseded_by="GetBucketNotificationConfiguration",
    ),
    _owner("GetBucketNotificationConfiguration", "GET /B?notification", "s3:GetBucketNotification"),
    _owner_put(
        "PutBucketNotification",
        "PUT /B?notification",
        "s3:PutBucketNotification",
        superseded_by="PutBucketNotificationConfiguration",
    ),
    _owner(
        "PutBucketNotificationConfiguration",
        "PUT /B?notification",
        "s3:PutBucketNotification",
        body=XML,
    ),
    _owner(
        "GetObjectLockConfiguration", "GET /B?object-lock", "s3:GetBucketObjectLockConfiguration"
    ),
    _owner_put(
        "PutObjectLockConfiguration", "PUT /B?object-lock", "s3:PutBucketObjectLockConfiguration"
    ),
    _owner(
        "DeleteBucketOwnershipControls",
        "DELETE /B?ownershipControls",
        "s3:PutBucketOwnershipControls",
    ),
    _owner(
        "GetBucketOwnershipControls", "GET /B?ownershipControls", "s3:GetBucketOwnershipControls"
    ),
    _owner_put(
        "PutBucketOwnershipControls", "PUT /B?ownershipControls", "s3:PutBucketOwnershipControls"
    ),
    _owner(
        "DeleteBucketPolicy",
        "DELETE /B?policy",
        "s3:DeleteBucketPolicy",
        handler="delete_bucket_policy",
    ),
    _owner("GetBucketPolicy", "GET /B?policy", "s3:GetBucketPolicy", handler="get_bucket_policy"),
    _owner(
        "PutBucketPolicy",
        "PUT /B?policy",
        "s3:PutBucketPolicy",
        body=TEXT,
        needs_checksum=True,
        success_status=204,
        handler="put_bucket_policy",
    ),
    _owner(
        "GetBucketPolicyStatus",
        "GET /B?policyStatus",
        "s3:GetBucketPolicyStatus",
        handler="get_bucket_policy_status",
    ),
    _owner(
        "DeletePublicAccessBlock", "DELETE /B?publicAccessBlock", "s3:PutBucketPublicAccessBlock"
    ),
    _owner("GetPublicAccessBlock", "GET /B?publicAccessBlock", "s3:GetBucketPublicAccessBlock"),
    _owner_put("PutPublicAccessBlock", "PUT /B?publicAccessBlock", "s3:PutBucketPublicAccessBlock"),
    _owner("DeleteBucketReplication", "DELETE /B?replication", "s3:PutReplicationConfiguration"),
    _owner("GetBucketReplication", "GET /B?replication", "s3:GetReplicationConfiguration"),
    _owner_put("PutBucketReplication", "PUT /B?replication", "s3:PutReplicationConfiguration"),
    _owner("GetBucketRequestPayment", "GET /B?requestPayment", "s3:GetBucketRequestPayment"),
    _owner_put("PutBucketRequestPayment", "PUT /B?requestPayment", "s3:PutBucketRequestPayment"),
    row("CreateSession", "GET /B?session", "s3express:CreateSession", READ),
    _owner(
        "DeleteBucketTagging",
        "DELETE /B?tagging",
        "s3:PutBucketTagging",
        handler="delete_bucket_tagging",
    ),
    _owner(
        "GetBucketTagging", "GET /B?tagging", "s3:GetBucketTagging", handler="get_bucket_tagging"
    ),
    _owner_put(
        "PutBucketTagging",
        "PUT /B?tagging",
        "s3:PutBucketTagging",
        success_status=204,
        handler="put_bucket_tagging",
    ),
    row(
        "ListMultipartUploads",
        "GET /B?uploads",
        "s3:ListBucketMultipartUploads",
        LIST,
        parameters="delimiter encoding-type key-marker max-uploads prefix upload-id-marker",
        names_region=True,
        handler="list_multipart_uploads",
    ),
    _owner(
        "GetBucketVersioning",
        "GET /B?versioning",
        "s3:GetBucketVersioning",
        handler="get_bucket_versioning",
    ),
    _owner_put(
        "PutBucketVersioning",
        "PUT /B?versioning",
        "s3:PutBucketVersioning",
        handler="put_bucket_versioning",
    ),
    row(
        "ListObjectVersions",
        "GET /B?versions",
        "s3:ListBucketVersions",
        LIST,
        parameters="delimiter encoding-type key-marker max-keys prefix version-id-marker",
        names_region=True,
        handler="list_object_versions",
    ),
    _owner("DeleteBucketWebsite", "DELETE /B?website", "s3:DeleteBucketWebsite"),
    _owner("GetBucketWebsite", "GET /B?website", "s3:GetBucketWebsite"),
    _owner_put("PutBucketWebsite", "PUT /B?website", "s3:PutBucketWebsite"),
)
