"""A link for every operation: what S3 presigns, used by somebody without keys, in both versions of the signature."""

from __future__ import annotations

import uuid
from urllib.parse import parse_qsl, urlsplit

import boto3
import pytest
import urllib3
from botocore.config import Config

from objstore.s3.control import CONTROL_OPERATIONS
from objstore.s3.extensions.snapshots import SNAPSHOT_OPERATIONS
from objstore.s3.routing.operations import OPERATIONS
from objstore.testing.raw_client import RawCall

TAGS = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
CORS = (
    b"<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule>"
    b"</CORSConfiguration>"
)
LIFECYCLE = (
    b"<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status><Expiration><Days>9</Days></Expiration></Rule>"
    b"</LifecycleConfiguration>"
)
ENCRYPTION = (
    b"<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>"
    b"</ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>"
)
DELETE = b"<Delete><Object><Key>p</Key></Object></Delete>"
VERSIONING = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
PAYER = b"<RequestPaymentConfiguration><Payer>BucketOwner</Payer></RequestPaymentConfiguration>"
ACCELERATE = b"<AccelerateConfiguration><Status>Suspended</Status></AccelerateConfiguration>"
WEBSITE = b"<WebsiteConfiguration><IndexDocument><Suffix>i</Suffix></IndexDocument></WebsiteConfiguration>"
POLICY = (
    b'{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "s3:GetObject",'
    b' "Resource": "arn:aws:s3:::?/*"}]}'
)
BLOCK = b"<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls></PublicAccessBlockConfiguration>"
OWNERSHIP = b"<OwnershipControls><Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule></OwnershipControls>"
RULES = {"OwnershipControls": {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}}
K, U = {"Key": "k"}, {"Key": "u", "UploadId": "?"}
SOURCE = {"CopySource": "?/k"}
STEPS = [
    ("create_bucket", {}, b"", 200),
    ("head_bucket", {}, b"", 200),
    ("list_buckets", None, b"", 200),
    ("get_bucket_location", {}, b"", 200),
    ("get_bucket_acl", {}, b"", 200),
    ("put_bucket_acl", {"ACL": "private"}, b"", 200),
    ("put_bucket_tagging", {"Tagging": {"TagSet": []}}, TAGS, 204),
    ("get_bucket_tagging", {}, b"", 200),
    ("delete_bucket_tagging", {}, b"", 204),
    ("put_bucket_cors", {"CORSConfiguration": {"CORSRules": []}}, CORS, 200),
    ("get_bucket_cors", {}, b"", 200),
    ("delete_bucket_cors", {}, b"", 204),
    ("put_bucket_lifecycle_configuration", {}, LIFECYCLE, 200),
    ("get_bucket_lifecycle_configuration", {}, b"", 200),
    ("delete_bucket_lifecycle", {}, b"", 204),
    ("put_bucket_encryption", {"ServerSideEncryptionConfiguration": {"Rules": []}}, ENCRYPTION, 200),
    ("get_bucket_encryption", {}, b"", 200),
    ("delete_bucket_encryption", {}, b"", 204),
    ("put_bucket_policy", {"Policy": "{}"}, POLICY, 204),
    ("get_bucket_policy", {}, b"", 200),
    ("get_bucket_policy_status", {}, b"", 200),
    ("delete_bucket_policy", {}, b"", 204),
    ("put_public_access_block", {"PublicAccessBlockConfiguration": {}}, BLOCK, 200),
    ("get_public_access_block", {}, b"", 200),
    ("delete_public_access_block", {}, b"", 204),
    ("put_bucket_ownership_controls", RULES, OWNERSHIP, 200),
    ("get_bucket_ownership_controls", {}, b"", 200),
    ("delete_bucket_ownership_controls", {}, b"", 204),
    ("put_bucket_logging", {"BucketLoggingStatus": {}}, b"<BucketLoggingStatus/>", 200),
    ("put_bucket_website", {"WebsiteConfiguration": {}}, WEBSITE, 200),
    ("get_bucket_website", {}, b"", 200),
    ("delete_bucket_website", {}, b"", 204),
    ("put_bucket_accelerate_configuration", {"AccelerateConfiguration": {}}, ACCELERATE, 200),
    ("get_bucket_accelerate_configuration", {}, b"", 200),
    ("get_bucket_request_payment", {}, b"", 200),
    ("get_bucket_logging", {}, b"", 200),
    ("list_bucket_inventory_configurations", {}, b"", 200),
    ("put_bucket_notification_configuration", {"NotificationConfiguration": {}}, b"<NotificationConfiguration/>", 200),
    ("get_bucket_notification_configuration", {}, b"", 200),
    ("put_bucket_request_payment", {"RequestPaymentConfiguration": {"Payer": "BucketOwner"}}, PAYER, 200),
    ("put_object", K, b"content", 200),
    ("head_object", K, b"", 200),
    ("get_object", K, b"", 200),
    ("get_object_acl", K, b"", 200),
    ("put_object_acl", {**K, "ACL": "private"}, b"", 200),
    ("get_object_attributes", {**K, "ObjectAttributes": ["ETag"]}, b"", 200),
    ("put_object_tagging", {**K, "Tagging": {"TagSet": []}}, TAGS, 200),
    ("get_object_tagging", K, b"", 200),
    ("delete_object_tagging", K, b"", 204),
    ("copy_object", {"Key": "c", **SOURCE}, b"", 200),
    ("list_objects", {}, b"", 200),
    ("list_objects_v2", {}, b"", 200),
    ("list_object_versions", {}, b"", 200),
    ("create_multipart_upload", {"Key": "u"}, b"", 200),
    ("list_multipart_uploads", {}, b"", 200),
    ("upload_part", {**U, "PartNumber": 1}, b"a part", 200),
    ("list_parts", U, b"", 200),
    ("complete_multipart_upload", U, b"<CompleteMultipartUpload>?</CompleteMultipartUpload>", 200),
    ("create_multipart_upload", {"Key": "u"}, b"", 200),
    ("upload_part_copy", {**U, "PartNumber": 1, **SOURCE}, b"", 200),
    ("abort_multipart_upload", U, b"", 204),
    ("delete_objects", {"Delete": {"Objects": [{"Key": "p"}]}}, DELETE, 400),  # nothing in a link can vouch for the document
    ("delete_object", K, b"", 204),
    ("rename_object", {"Key": "r", "RenameSource": "c", "ClientToken": "t"}, b"", 200),
    ("delete_object", {"Key": "r"}, b"", 204),
    ("delete_object", {"Key": "c"}, b"", 204),
    ("delete_object", {"Key": "u"}, b"", 204),
    ("delete_bucket", {}, b"", 204),
    ("create_bucket", {}, b"", 200),
    ("put_bucket_versioning", {"VersioningConfiguration": {"Status": "Enabled"}}, VERSIONING, 200),
    ("get_bucket_versioning", {}, b"", 200),
    ("delete_bucket", {}, b"", 204),
]  # fmt: skip
"""Operation, parameters beside the bucket, what the bearer sends, status; a `?` is filled in on the way."""
ONLY_VERSION_4 = {
    "get_object_attributes", "get_bucket_policy_status", "put_public_access_block", "get_public_access_block",
    "delete_public_access_block", "put_bucket_ownership_controls", "get_bucket_ownership_controls",
    "delete_bucket_ownership_controls", "put_bucket_encryption", "get_bucket_encryption", "delete_bucket_encryption",
    "rename_object",
}  # fmt: skip
"""Version 2 does not sign the names of newer sub-resources, so that anybody could append them to a link."""


class Links:
    """Makes links with the keys of a server."""

    def __init__(self, server, client, version):
        self.version, self.raw = version, client
        settings = server.client_arguments()
        self.old = boto3.client("s3", **settings, config=Config(signature_version="s3"))
        self.new = boto3.client("s3", **settings, config=Config(signature_version="s3v4"))

    def of(self, operation, parameters):
        """Return method and link."""
        name = self.old.meta.method_to_api_mapping[operation]
        method = self.old.meta.service_model.operation_model(name).http["method"]
        if self.version == 2:
            return method, self.old.generate_presigned_url(operation, Params=parameters)
        try:
            return method, self.new.generate_presigned_url(operation, Params=parameters)
        except ValueError:  # boto3 does not presign documents in version 4; other SDKs do
            old = urlsplit(self.old.generate_presigned_url(operation, Params=parameters))
            terms = parse_qsl(old.query, keep_blank_values=True)
            signed = ("AWSAccessKeyId", "Signature", "Expires")
            query = tuple(term for term in terms if term[0] not in signed)
            call = self.raw.presigned(RawCall(method, old.path, query))
            return method, f"{old.scheme}://{old.netloc}{call.path}?{call.query_string}"


@pytest.mark.parametrize("version", [2, 4])
def test_a_link_for_every_operation(place, version):
    """An application hands out links for whatever its users may do; each works for its own operation, by itself."""
    links = Links(place.server, place.client, version)
    bucket, upload, part = f"links-{uuid.uuid4().hex[:12]}", "", ""
    with urllib3.PoolManager() as http:
        for operation, wanted, body, status in STEPS:
            parameters = {} if wanted is None else {"Bucket": bucket, **wanted}
            if "UploadId" in parameters:
                parameters["UploadId"] = upload
            if "CopySource" in parameters:
                parameters["CopySource"] = f"{bucket}/k"
            inner = f"<Part><PartNumber>1</PartNumber><ETag>{part}</ETag></Part>".encode()
            content = body.replace(b"?", bucket.encode() if body is POLICY else inner)
            method, link = links.of(operation, parameters)
            headers = {}  # version 4 keeps these out of the link, and the bearer has to know them
            if "SignedHeaders=host%3B" in link:
                told = {"x-amz-acl": "private", "x-amz-object-attributes": "ETag"}
                told["x-amz-copy-source"] = f"{bucket}/k"
                told |= {"x-amz-rename-source": "c", "x-amz-client-token": "t"}
                headers = {name: value for name, value in told.items() if name in link}
            answer = http.request(method, link, body=content or None, headers=headers)
            if version == 2 and operation in ONLY_VERSION_4:
                assert answer.status == 403
                continue
            assert answer.status == status, (operation, answer.data)
            upload = answer.data.decode().partition("<UploadId>")[2].partition("<")[0] or upload
            part = answer.headers.get("etag", part) if operation == "upload_part" else part


def test_no_operation_is_missing():
    """What the server comes to serve gets a link here; what is refused or answered as unset needs none."""
    methods = boto3.client("s3", region_name="us-east-1").meta.method_to_api_mapping
    linked = {methods[operation] for operation, *_ in STEPS}
    linked |= {"ListenBucketNotification", "ListenNotification"}  # AWS SDKs lack them.
    without = {"get_unset_setting", "delete_unset_setting"}
    served = {row.name for row in OPERATIONS if row.handler and row.handler not in without}
    not_of_s3 = {
        "GetBucketQuota",
        "PutBucketQuota",
        *(row.name for row in (*CONTROL_OPERATIONS, *SNAPSHOT_OPERATIONS)),
    }
    not_of_s3.add("MergeVersions")
    linked |= {name for name in served if "Replication" in name}  # These need a target.
    # Signature Version 2 does not sign their parameter `id`.
    linked |= {name for name in served if name.endswith("InventoryConfiguration")}
    of_lock = {
        name for name in served if name.endswith(("Retention", "LegalHold", "LockConfiguration"))
    }
    assert served - linked - not_of_s3 - of_lock == {
        "PostObject",
        "PreflightRequest",
        "RestoreObject",
        "UpdateObjectEncryption",
    }
