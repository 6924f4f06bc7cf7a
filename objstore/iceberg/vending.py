"""Vended credentials: a session of the caller that is denied everything except the files of one table.

The session only adds Deny statements to the caller's own permissions, so it can never exceed them.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Final

from objstore.iam.errors import PackedPolicyTooLarge
from objstore.iam.sessions import Sessions
from objstore.iceberg.documents import Json
from objstore.iceberg.errors import BadRequest
from objstore.iceberg.files import BucketFiles
from objstore.iceberg.names import location_of
from objstore.model.instant import MS_PER_SECOND, Instant

__all__ = ["storage_config", "vend"]

_LISTINGS: Final = ("s3:ListBucket", "s3:ListBucketVersions")
_ACTIONS: Final = (
    *("s3:GetObject", "s3:GetObjectVersion", "s3:PutObject", "s3:DeleteObject", *_LISTINGS),
    *("s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"),
)
"""Reading a bucket snapshot needs the actions on versions."""


def storage_config(endpoint: str, region: str) -> dict[str, str]:
    """Return the properties with which a client reaches this store. Clients differ in the name of the region."""
    return {
        "s3.endpoint": endpoint,
        "s3.path-style-access": "true",
        "s3.region": region,
        "client.region": region,
    }


def vend(
    sessions: Sessions, files: BucketFiles, locations: Sequence[str], lifetime_s: int
) -> dict[str, str]:
    now = files.services.clock.now()
    expires = Instant(now + lifetime_s * MS_PER_SECOND)
    try:
        issued, expires = sessions.narrow(files.caller, _denials(files, locations), now, expires)
    except PackedPolicyTooLarge as error:
        raise BadRequest(
            "The table's locations and the caller's session policy do not fit into a session token. "
            "Use credentials with a shorter session policy, or turn off vended credentials in the client."
        ) from error
    return {
        "s3.access-key-id": issued.access_key,
        "s3.secret-access-key": issued.secret,
        "s3.session-token": issued.token,
        "s3.session-token-expires-at-ms": str(expires),
    }


def _denials(files: BucketFiles, locations: Sequence[str]) -> str:
    name = files.bucket.name
    # A restore can bring back a catalog object that was written while the bucket was not a warehouse.
    patterns = [f"{location_of(name, files.uri(location))}/*" for location in locations]
    bucket = f"arn:aws:s3:::{name}"
    statements: list[Json] = [
        {"NotAction": _ACTIONS, "Resource": "*"},
        {"Action": "*", "NotResource": [bucket, *(f"{bucket}/{one}" for one in patterns)]},
        {
            "Action": _LISTINGS,
            "Resource": "*",
            "Condition": {"StringNotLike": {"s3:prefix": patterns}},
        },
    ]
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Deny"} | s for s in statements]}
    return json.dumps(policy, separators=(",", ":"), ensure_ascii=False)
