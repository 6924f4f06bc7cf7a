"""The operations table is complete and sound."""

from __future__ import annotations

import msgspec
import pytest

from objstore.api.pipeline import _not_built
from objstore.model.errors import InvariantError, NotImplementedByStore
from objstore.s3.configurations import KINDS
from objstore.s3.decode import DECODERS
from objstore.s3.encode import ENCODERS
from objstore.s3.extensions.minio_replication import MINIO_REPLICATION
from objstore.s3.extensions.snapshots import SNAPSHOT_OPERATIONS
from objstore.s3.operation import Access, BodyKind, Scope, row
from objstore.s3.routing import operations as table
from objstore.s3.routing.operations import (
    OPERATIONS,
    OPERATIONS_BY_NAME,
    SUBRESOURCES,
    check_table,
    require_sound_table,
)

UNSET = [
    "DeleteBucketAnalyticsConfiguration",
    "DeleteBucketIntelligentTieringConfiguration",
    "DeleteBucketMetricsConfiguration",
    "GetBucketAnalyticsConfiguration",
    "GetBucketDefaultStorageClass",
    "GetBucketIntelligentTieringConfiguration",
    "GetBucketMetricsConfiguration",
    *("ListBucketAnalyticsConfigurations", "ListBucketIntelligentTieringConfigurations"),
    "ListBucketMetricsConfigurations",
]
"""What is answered as by a bucket that nobody configured; one handler for the reads, one for the removals."""
CONFIGURATIONS = [
    *("DeleteBucketWebsite", "GetBucketWebsite", "PutBucketWebsite"),
    *("GetBucketRequestPayment", "PutBucketRequestPayment"),
    *("GetBucketAccelerateConfiguration", "PutBucketAccelerateConfiguration"),
    *("GetBucketNotificationConfiguration", "PutBucketNotificationConfiguration"),
    *("GetBucketLogging", "PutBucketLogging"),
    *("DeleteBucketReplication", "GetBucketReplication", "PutBucketReplication"),
    *("DeleteBucketCors", "GetBucketCors", "PutBucketCors"),
    *("DeleteBucketEncryption", "GetBucketEncryption", "PutBucketEncryption"),
    *("GetObjectLockConfiguration", "PutObjectLockConfiguration"),
    *(
        "DeleteBucketLifecycle",
        "GetBucketLifecycleConfiguration",
        "PutBucketLifecycleConfiguration",
    ),
    *("DeleteBucketOwnershipControls", "GetBucketOwnershipControls", "PutBucketOwnershipControls"),
    *("DeletePublicAccessBlock", "GetPublicAccessBlock", "PutPublicAccessBlock"),
]
"""Served by the generic handlers of `objstore.s3.configurations`."""
INVENTORY = {
    *(f"{verb}BucketInventoryConfiguration" for verb in ("Delete", "Get", "Put")),
    "ListBucketInventoryConfigurations",
}
BUILT = [
    *("DeleteBucketPolicy", "GetBucketPolicy", "GetBucketPolicyStatus", "PutBucketPolicy"),
    *("GetBucketQuota", "PutBucketQuota"),
    "MergeVersions",
    *("GetObjectLegalHold", "GetObjectRetention", "PutObjectLegalHold", "PutObjectRetention"),
    *("ListTagsForResource", "TagResource", "UntagResource"),
    "AbortMultipartUpload",
    "CompleteMultipartUpload",
    "CopyObject",
    "CreateBucket",
    "CreateMultipartUpload",
    "DeleteBucket",
    "DeleteBucketTagging",
    "DeleteObject",
    "DeleteObjectTagging",
    "DeleteObjects",
    "GetBucketAcl",
    "GetBucketLocation",
    "GetBucketTagging",
    "GetBucketVersioning",
    "GetObject",
    "GetObjectAcl",
    "GetObjectAttributes",
    "GetObjectTagging",
    "HeadBucket",
    "HeadObject",
    "ListBuckets",
    "ListMultipartUploads",
    "ListObjectVersions",
    "ListObjects",
    "ListObjectsV2",
    "ListParts",
    "PostObject",
    "PreflightRequest",
    "PutBucketAcl",
    "PutBucketTagging",
    "PutBucketVersioning",
    "PutObject",
    "PutObjectAcl",
    "PutObjectTagging",
    "RenameObject",
    "RestoreObject",
    "UpdateObjectEncryption",
    "UploadPart",
    "UploadPartCopy",
]


def test_the_table_is_sound() -> None:
    """No two rows for one request, no row without permission, no handler without its parts."""
    assert check_table() == []
    require_sound_table()


def test_all_operations_of_the_model_and_sixteen_more_have_a_row() -> None:
    """119 in the model, plus browser upload and preflight (s3 rule 1.5), tags by ARN, quotas, merges and other stores' APIs."""
    scopes = [operation.scope for operation in OPERATIONS]
    assert len(OPERATIONS) == len(OPERATIONS_BY_NAME) == 135
    assert scopes.count(Scope.SERVICE) == 3 + 1
    assert scopes.count(Scope.BUCKET) == 85 + 15
    assert scopes.count(Scope.OBJECT) == 31


def test_nine_rows_catch_everything_without_discriminator() -> None:
    """These are the rows that a sub-resource must never reach; a tenth needs a thought."""
    catch_all = {row.name for row in OPERATIONS if not row.discriminators_count}
    assert catch_all - {"PreflightRequest"} == {
        "ListBuckets",
        "HeadBucket",
        "ListObjects",
        "CreateBucket",
        "DeleteBucket",
        "GetObject",
        "HeadObject",
        "PutObject",
        "DeleteObject",
    }


def test_what_is_built_has_handler_decoder_and_encoder() -> None:
    """A decoder without a row, or a row without a decoder, is a misspelt name."""
    names = {*BUILT, *UNSET}
    assert {row.name for row in OPERATIONS if row.handler is not None} == names | {
        *CONFIGURATIONS,
        "ListenBucketNotification",
        "ListenNotification",
        *(row.name for row in SNAPSHOT_OPERATIONS),
        *(row.name for row in MINIO_REPLICATION),
        *INVENTORY,
    }
    assert set(DECODERS) == set(ENCODERS) == names


def test_handler_names_are_the_operation_names_in_snake_case() -> None:
    """The name is how the composition root finds the method; both listings share one."""
    for name in BUILT:
        handler = OPERATIONS_BY_NAME[name].handler or ""
        assert handler.replace("_", "") == name.removesuffix("V2").lower()
    for name in CONFIGURATIONS:
        verb = "get" if name.startswith("Get") else "set"
        assert OPERATIONS_BY_NAME[name].handler == f"{verb}_bucket_configuration"
    assert {OPERATIONS_BY_NAME[name].flags[0] for name in CONFIGURATIONS} == set(KINDS)
    for name in UNSET:
        verb = "delete" if name.startswith("Delete") else "get"
        assert OPERATIONS_BY_NAME[name].handler == f"{verb}_unset_setting"


def test_what_is_not_built_says_so_by_name() -> None:
    """A client must learn which operation is missing (s3 rule 1.4.5)."""
    missing = OPERATIONS_BY_NAME["PutBucketMetricsConfiguration"]
    assert missing.handler is None
    error = _not_built(missing)
    assert isinstance(error, NotImplementedByStore)
    assert error.detail == {"operation": "PutBucketMetricsConfiguration"}
    assert OPERATIONS_BY_NAME["PutObject"].handler == "put_object"


def test_reads_and_deletes_take_no_body() -> None:
    """A body of GET or DELETE has no meaning."""
    assert all(
        row.body is BodyKind.NONE
        for row in OPERATIONS
        if row.method in {"GET", "HEAD", "DELETE", "OPTIONS"}
    )


def test_configuration_belongs_to_the_owner() -> None:
    """A policy, an ACL or a lifecycle that anybody could write would give the bucket away."""
    for operation in OPERATIONS:
        if operation.scope is Scope.BUCKET and operation.body is BodyKind.XML:
            allowed = {Access.OWNER}
            if operation.name == "DeleteObjects":
                allowed = {Access.WRITE}
            if operation.name == "CreateBucket":
                allowed = {Access.ACCOUNT}
            assert operation.access in allowed, operation.name


def test_subresources_cover_every_flag_of_the_table() -> None:
    """The guard of the catch-all rows is built from the table itself."""
    assert {
        "acl",
        "policy",
        "uploads",
        "delete",
        "tagging",
        "select",
        "renameObject",
    } <= SUBRESOURCES
    assert "uploadId" not in SUBRESOURCES


def test_a_request_line_is_read_into_its_discriminators() -> None:
    """The notation of the table: flags, {required}, name=value."""
    built = row(
        "X", "POST /B/K?select&select-type=2&{id}", "s3:X", Access.READ, headers=("x-amz-x",)
    )
    assert (built.flags, built.values, built.query) == (
        ("select",),
        (("select-type", "2"),),
        ("id",),
    )
    assert built.discriminators_count == 4
    assert row("Y", "GET /", "s3:Y", Access.READ, content_type="a/b").discriminators_count == 1


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({"name": "Other"}, "same request as"),
        ({"method": "PATCH"}, "two rows"),
        ({"success_status": 404}, "no success status"),
        ({"body": BodyKind.XML}, "limit"),
        ({"needs_checksum": True}, "checksum of no body"),
        ({"superseded_by": "Nobody"}, "does not take its requests"),
        ({"superseded_by": "GetBucketAcl"}, "can never be reached"),
        ({"decode": None}, "without decoder"),
        ({"encode": None}, "without encoder"),
        ({"flags": ("acl", "policy")}, "more than one sub-resource"),
    ],
)
def test_every_kind_of_fault_is_found(changes: dict[str, object], problem: str) -> None:
    """A server must not start with a table that routes wrongly, so the check must see it."""
    wrong = msgspec.structs.replace(OPERATIONS_BY_NAME["GetObject"], **changes)
    assert any(problem in text for text in check_table((*OPERATIONS, wrong)))


def test_a_faulty_table_stops_the_start(monkeypatch: pytest.MonkeyPatch) -> None:
    """The composition root calls this and must not get past it."""
    monkeypatch.setattr(table, "check_table", lambda: ["X: two rows"])
    with pytest.raises(InvariantError):
        require_sound_table()


def test_an_operation_without_permission_cannot_be_built() -> None:
    """It would be open to everybody."""
    with pytest.raises(InvariantError, match="no action"):
        row("Fly", "GET /?fly", "", Access.READ)


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("GetObject", "GetObject GetObjectVersion"),
        (
            "GetObjectAttributes",
            "GetObjectAttributes GetObject GetObjectVersionAttributes GetObjectVersion",
        ),
        ("DeleteObjects", "DeleteObject BypassGovernanceRetention DeleteObjectVersion"),
        (
            "PutObject",
            "PutObject PutObjectAcl PutObjectTagging PutObjectRetention PutObjectLegalHold GetObject ReplicateObject",
        ),
        ("UploadPartCopy", "PutObject GetObject GetObjectVersion"),
        ("UploadPart", "PutObject"),
    ],
)
def test_an_operation_names_every_permission_that_it_may_need(name: str, expected: str) -> None:
    """What comes along with a write is a write of its own (s3 rule 6.3.10)."""
    assert OPERATIONS_BY_NAME[name].actions == tuple(f"s3:{one}" for one in expected.split())
