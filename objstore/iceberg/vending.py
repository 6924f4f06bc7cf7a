"""Vended credentials: a session of the caller that is denied everything except the files of one table.

The session only adds Deny statements to the caller's own permissions, so it can never exceed them.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Final

from objstore.iam.errors import PackedPolicyTooLarge
from objstore.iam.sts.sessions import Sessions
from objstore.iceberg.documents import Json
from objstore.iceberg.errors import BadRequest
from objstore.iceberg.files import BucketFiles
from objstore.iceberg.names import location_of
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.s3.authorization.auth_context import HEAD_TARGET

__all__ = ["storage_config", "vend"]

_LISTINGS: Final = ("s3:ListBucket", "s3:ListBucketVersions", "s3:ListBucketMultipartUploads")
_PROBES: Final = ("s3:GetBucketLocation", "s3:GetBucketVersioning")


def storage_config(files: BucketFiles, endpoint: str) -> dict[str, str]:
    """Return the properties with which a client reaches this store. Clients differ in the name of the region.

    ClickHouse finds a table's metadata file only if the endpoint ends with a slash, which other clients may not expect.
    """
    is_clickhouse = dict(files.scope["headers"]).get(b"user-agent", b"").startswith(b"ClickHouse")
    return {
        "s3.endpoint": f"{endpoint}/" if is_clickhouse else endpoint,
        "s3.path-style-access": "true",
        "s3.region": files.bucket.region,
        "client.region": files.bucket.region,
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
    folders = [location_of(name, files.uri(location)) for location in locations]
    patterns = [f"{folder}/*" for folder in folders]
    bucket = f"arn:aws:s3:::{name}"
    inside = [bucket, *(f"{bucket}/{one}" for one in patterns)]
    # Without its slash, the folder's name is also a prefix of its neighbors' keys, so it cannot be listed.
    elsewhere = {"StringNotLike": {"s3:prefix": patterns}}
    # File systems send HEAD for the bucket and for the folder. That needs s3:ListBucket, but returns no keys.
    unless_probe = {"StringNotEquals": {HEAD_TARGET: [f"{name}/", f"{name}/{folders[0]}"]}}
    statements: list[Json] = [
        {"NotAction": "s3:*", "Resource": "*"},
        {"Action": "*", "NotResource": inside, "Condition": unless_probe},
        {"NotAction": (*_LISTINGS, *_PROBES), "Resource": bucket},
        {"Action": _LISTINGS, "Resource": "*", "Condition": elsewhere | unless_probe},
    ]
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Deny"} | s for s in statements]}
    return json.dumps(policy, separators=(",", ":"), ensure_ascii=False)
