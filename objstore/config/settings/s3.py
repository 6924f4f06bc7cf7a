"""The settings of the S3 API."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from objstore.config.setting_table import Kind, per_node, shared

__all__ = ["S3Settings"]

_DAY_S = 24 * 3600


@dataclass(frozen=True, slots=True, kw_only=True)
class S3Settings:
    """The behavior of the S3 API."""

    region: str = shared(
        Kind.TEXT,
        "The region that the server reports and that clients sign requests for.",
        default="us-east-1",
        danger="After a change, clients that check the region fail until they are reconfigured.",
    )
    region_strict: bool = shared(
        Kind.FLAG,
        "Reject requests that are signed for another region. By default, any region is accepted.",
        default=False,
    )
    buckets: tuple[str, ...] = per_node(
        Kind.TEXTS,
        "Buckets to create at startup, as `NAME` or `NAME:ACCESS`. ACCESS is the anonymous access level: `none`, `download` "
        "(read and list), `upload` (write and delete) or `public` (both). Existing buckets are not changed.",
        default=(),
        flag="--bucket",
    )
    setup_file: Path | None = per_node(  # noqa: RUF009 - it returns a field
        Kind.PATH,
        "A setup file with buckets, policies and users. If it has changed, it is applied before the server is ready.",
        flag="--setup-file",
    )
    takes_acls: bool = shared(
        Kind.FLAG,
        "Enable ACLs on new buckets (object ownership `BucketOwnerPreferred`), for applications that upload with "
        "`public-read`. By default ACLs are disabled, as in AWS.",
        renamed="enable_acls",
        default=False,
    )
    minio_dialect: bool = shared(
        Kind.FLAG,
        "Behave like MinIO where its SDKs, or applications that were written for it, cannot work with AWS's behavior. "
        "For example, accept a download name in any script, and a bucket policy without statements.",
        default=False,
    )
    strip_leading_slashes: bool | None = shared(
        Kind.FLAG,
        "Read the key `/a/b` as `a/b`, as MinIO does. Policies see the key without the slash. "
        "By default, this is on only for a store that `import_minio` created.",
        danger="While it is on, S3 clients cannot reach existing objects whose keys start with a slash. "
        "Deleting `/a` deletes `a`.",
    )
    signature_v2: bool = shared(
        Kind.FLAG,
        "Accept Signature Version 2 in the `Authorization` header, for old clients. It does not sign the body or all query "
        "parameters, so use it with TLS. Presigned Version 2 URLs are always accepted.",
        default=False,
    )
    ignore_canned_acls: bool = shared(
        Kind.FLAG,
        "Ignore `x-amz-acl` and `x-amz-grant-*` headers where ACLs are disabled, as MinIO does. The object stays private. "
        "AWS rejects the request.",
        default=False,
    )
    list_accessible_buckets: bool = shared(
        Kind.FLAG,
        "Let a user without `s3:ListAllMyBuckets` list the buckets on which it has `s3:ListBucket` or `s3:GetBucketLocation`, "
        "as MinIO does. An explicit Deny still applies. AWS rejects the request.",
        default=False,
    )
    allow_lock_without_checksum: bool = shared(
        Kind.FLAG,
        "Accept an upload that object lock will protect although it has neither `Content-MD5` nor a checksum, as MinIO does. "
        "AWS rejects the request.",
        default=False,
    )
    allow_sse_c_over_http: bool = shared(
        Kind.FLAG,
        "Accept SSE-C requests over plain HTTP from any client, for example in a service mesh that encrypts connections. By "
        "default they need HTTPS, as in AWS, or a direct connection from this machine.",
        default=False,
        danger="Anyone who can read the network traffic gets the customer keys.",
    )
    default_cors_origins: tuple[str, ...] = shared(
        Kind.TEXTS,
        "Origins that CORS allows for buckets without CORS rules, with all methods and headers. Each may contain one `*`.",
        default=(),
        flag="--default-cors-origin",
        danger="Web pages of these origins can use public buckets from any browser that reaches the server.",
    )
    default_storage_class: str = shared(
        Kind.CHOICE,
        "Storage class of uploads that specify none. `REDUCED_REDUNDANCY` survives the loss of one drive or node; on three of "
        "them it uses 1.5 times the object size instead of 3 times. Existing objects are not changed.",
        default="STANDARD",
        choices=("STANDARD", "REDUCED_REDUNDANCY"),
        danger="With `REDUCED_REDUNDANCY`, a second failure before the rebuild has finished loses data.",
    )
    access_log_flush_s: float = per_node(
        Kind.SECONDS,
        "The longest time that a server access log record waits in memory before it is written to its target bucket.",
        default=60.0,
        least=0.1,
        most=3600,
    )
    lifecycle_day_s: float = shared(
        Kind.SECONDS,
        "For tests: the length of a day in lifecycle rules. The value is stored with each configuration that this node saves.",
        default=86_400.0,
        danger="Rules saved with a shorter day delete data early, also after a restart without this setting.",
        least=0.1,
        most=_DAY_S,
    )
    lifecycle_min_transition_bytes: int = shared(
        Kind.BYTES,
        "For tests: the size below which lifecycle rules without a size filter do not transition an object. The value is "
        "stored with each configuration that this node saves.",
        default=128 * 1024,
    )

    @property
    def is_reduced(self) -> bool:
        """Whether new data survives only one failure by default."""
        return self.default_storage_class == "REDUCED_REDUNDANCY"
