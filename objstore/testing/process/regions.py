"""AWS's rules for the regions of buckets (`aws_rules`). The region of a signature stands for the regional endpoint."""

from __future__ import annotations

import re
from typing import Final

from objstore.model import errors
from objstore.model.objects import BucketRecord, Identity
from objstore.s3.errors import S3ErrorCode
from objstore.s3.inputs import CreateBucketInput
from objstore.s3.request import S3Request
from objstore.s3.signature import Anonymous, Authenticated
from objstore.s3.signature.scope import QUERY_BLAME
from objstore.service.buckets.operations import ACCOUNT_REGIONAL_NAME, aws_region

__all__ = ["ERRORS", "IN_ANY_REGION", "check_new_bucket", "signed_region", "wrong_region"]

IN_ANY_REGION: Final = ("CreateBucket", "GetBucketLocation")
"""The operations that a client may sign for a region other than the bucket's."""
_GLOBAL_REGION: Final = "us-east-1"
"""The region of AWS's global endpoint, which can also create buckets in other regions."""
_CREATABLE_FROM_GLOBAL: Final = re.compile(
    r"(?!cn|us-east-1)..-(central|(north|south)(east|west)?|east|west)-."
)
"""The form of the regions in which the global endpoint creates buckets."""


class IllegalLocationConstraint(errors.InvalidRequest):
    """A regional endpoint creates buckets only in its own region."""


class MissingNamespaceHeader(errors.InvalidRequest):
    """An account-regional name was requested in the global namespace."""


class PermanentRedirect(errors.InvalidRequest):
    """The bucket is in another region."""


ERRORS: Final[dict[type[errors.ObjstoreError], S3ErrorCode]] = {
    IllegalLocationConstraint: S3ErrorCode("IllegalLocationConstraintException", 400, ""),
    MissingNamespaceHeader: S3ErrorCode("MissingNamespaceHeader", 400, ""),
    PermanentRedirect: S3ErrorCode("PermanentRedirect", 301, ""),
}


def signed_region(request: S3Request, proof: Authenticated | Anonymous) -> str:
    """Return the region for which a request is signed, or an empty string if it is anonymous or uses Signature Version 2."""
    if not isinstance(proof, Authenticated):
        return ""
    scope = proof.scope.decode()
    if not scope and request.form:  # A browser form upload has its scope in a field.
        scope = request.form.get("x-amz-credential", "")
    # A scope ends with REGION/SERVICE/aws4_request.
    parts = scope.split("/")
    if len(parts) < 3:
        return ""
    return parts[-3]


def wrong_region(request: S3Request, region: str, bucket: BucketRecord) -> errors.ObjstoreError:
    """Return AWS's error for a request that is signed for `region` although its bucket is in another one.

    A request with an Authorization header is redirected. Any other is told that its signature parameters are wrong.
    """
    text = f"the region '{region}' is wrong; expecting '{bucket.region}'"
    if "authorization" not in request.headers:
        return QUERY_BLAME.error(text, region=bucket.region)
    return PermanentRedirect(f"Use the bucket's region: {text}", bucket=bucket.name)


def check_new_bucket(
    request: CreateBucketInput, region: str, caller: Identity, existing: BucketRecord | None
) -> None:
    """Raise the error with which AWS would reject a CreateBucket request that is signed for `region`, if there is one.

    `existing` is the bucket that has the requested name already, or None.
    """
    constraint = request.location_constraint or ""
    bucket_region = aws_region(constraint)
    if region == _GLOBAL_REGION:
        if constraint and not _CREATABLE_FROM_GLOBAL.fullmatch(bucket_region):
            raise errors.InvalidLocationConstraint(location_constraint=constraint)
    elif region != bucket_region:
        raise IllegalLocationConstraint(
            f"The {constraint or 'unspecified'} location constraint is incompatible for the region "
            "specific endpoint this request was sent to."
        )
    if ACCOUNT_REGIONAL_NAME.fullmatch(request.bucket) and not request.is_account_regional:
        raise MissingNamespaceHeader("This name needs x-amz-bucket-namespace: account-regional.")
    # Only in the global region may an owner create the same bucket again.
    if existing and existing.owner == caller.canonical_id and existing.region != _GLOBAL_REGION:
        raise errors.BucketAlreadyOwnedByYou(bucket_name=request.bucket)
