"""Reads bucket configurations, and translates those of the source for the destination."""

from __future__ import annotations

import json
import re
from functools import partial
from typing import Final

from objstore.importer.bucket_lifecycle import translate_lifecycle
from objstore.importer.bucket_policy import translate_policy
from objstore.importer.bucket_translations import (
    translate_notification,
    translate_quota,
    translate_tags,
)
from objstore.importer.records import BucketSource, Setting
from objstore.importer.remote import RemoteBucket
from objstore.importer.retry import Retry, is_outage
from objstore.model.key_ids import key_name, names_default_key
from objstore.outbound.errors import OutboundError
from objstore.policy.document import compile_bucket_policy
from objstore.s3.syntax.xml import document, tag

__all__ = [
    "LOCK_ENABLED",
    "has_master_key",
    "may_replicate_deletions",
    "read_setting",
    "translated_setting",
]

LOCK_ENABLED: Final = document("ObjectLockConfiguration", tag("ObjectLockEnabled", "Enabled"))
_CONTENT: Final = {
    "encryption": b"<Rule",
    "object-lock": b"<Rule",
    "lifecycle": b"<Rule",
    "ownershipControls": b"<Rule",
    "publicAccessBlock": b"<PublicAccessBlockConfiguration",
    "policy": b'"Statement"',
    "cors": b"<CORSRule",
    "tagging": b"<Tag>",
    "website": b"<WebsiteConfiguration",
    "notification": b"<Event>",
    "replication": b"<Rule",
    "logging": b"<LoggingEnabled",
    "requestPayment": b">Requester</Payer>",
}
"""Text that shows that a response is such a configuration, and not an empty one."""
_KEY_ID: Final = re.compile(rb"<KMSMasterKeyID>([^<]*)</KMSMasterKeyID>")


async def read_setting(bucket: BucketSource, name: str) -> Setting | None:
    """Like `BucketSource.document`, but a document that configures nothing counts as absent."""
    found = await bucket.document(name)
    if found and name == "quota":  # The response also has the usage.
        limits = "".join(re.findall(r"<(?:Bytes|Objects)>\d+</\w+>", found.body.decode()))
        return Setting(document("QuotaConfiguration", limits) if limits else b"")
    return found and (found if _CONTENT[name] in found.body.partition(b"<!--")[0] else Setting())


async def may_replicate_deletions(destination: RemoteBucket) -> bool:
    """A disabled rule counts, because it collects deletions while it is paused."""
    found = await destination.document("replication")
    return found is None or b"<DeleteReplication><Status>Enabled<" in found.body


async def has_master_key(destination: RemoteBucket, name: str) -> bool:
    """Raises `OutboundError`."""
    path, query = b"kms/v1/key/list", {"pattern": name}
    response = await destination.client.request("GET", "minio", path, query=query)
    return f'"name":"{name}"'.encode() in response.body


async def translated_setting(
    source: BucketSource, destination: RemoteBucket, name: str, retry: Retry
) -> Setting | None:
    """Read a configuration of the source for the destination. Raises `ItemError` or `ObjstoreError` if it has no equivalent."""
    found = await (_minio_quota(source, retry) if name == "quota" else read_setting(source, name))
    if found is None or not found.body:
        return found
    is_minio = found.server.startswith("MinIO")
    if name == "lifecycle":
        body, warnings = translate_lifecycle(found.body, is_minio=is_minio)
    elif name == "encryption":
        body, warnings = await _with_usable_key(found.body, destination, retry)
    elif name == "quota":
        body, warnings = translate_quota(found.body)
    elif name == "tagging" and is_minio:
        body, warnings = translate_tags(found.body)
    elif name == "notification" and not isinstance(source, RemoteBucket):
        body, warnings = translate_notification(found.body, await _targets(destination, retry))
    elif name == "policy":
        may_be_public = is_minio or await _may_be_public(source)
        body, warnings = translate_policy(
            found.body,
            source.name,
            destination.name,
            is_minio=is_minio,
            may_be_public=may_be_public,
        )
        if (
            body
            and found.server == "AmazonS3"
            and compile_bucket_policy(body, destination.name).is_public
        ):
            warnings.append(
                "it is public, and the public access block of the AWS account is not imported"
            )
    else:
        return found
    return found._replace(body=body, warnings=tuple(warnings))


async def _minio_quota(source: BucketSource, retry: Retry) -> Setting | None:
    """A running MinIO has quotas only in its admin API, which the source's keys or a proxy may not permit."""
    if not isinstance(source, RemoteBucket):
        return await source.document("quota")
    path, query = b"admin/v3/get-bucket-quota", {"bucket": source.name}
    try:
        response = await retry(partial(source.client.request, "GET", "minio", path, query=query))
    except OutboundError as error:
        if is_outage(error):
            raise
        return None if error.status == 403 else Setting()
    return Setting(response.body if response.body.startswith(b"{") else b"")


async def _targets(destination: RemoteBucket, retry: Retry) -> list[str]:
    request = partial(destination.client.request, "GET", "_", b"api/v1/targets")
    response = await retry(partial(request, query={"probe": "false"}))
    return [one["name"] for one in json.loads(response.body)["targets"]]


async def _may_be_public(bucket: BucketSource) -> bool:
    block = await read_setting(bucket, "publicAccessBlock")
    if block is None or b">true</restrictpublicbuckets>" in block.body.lower():
        return False
    payment = await read_setting(bucket, "requestPayment")
    return not (payment and payment.body)


async def _with_usable_key(
    body: bytes, destination: RemoteBucket, retry: Retry
) -> tuple[bytes, list[str]]:
    """Replace a default key that the destination lacks, because it would make every upload fail."""
    found = _KEY_ID.search(body)
    key_id = found[1].decode(errors="replace") if found else ""
    if names_default_key(key_id):
        return body, []
    name = key_name(key_id) or key_id
    if await retry(partial(has_master_key, destination, name)):
        return body, []
    warning = (
        f"the destination has no KMS key {name}, so SSE-S3 takes its place; "
        "to keep SSE-KMS, create the key with `mc admin kms key create` and run again"
    )
    return re.sub(rb">aws:kms(?::dsse)?<", b">AES256<", _KEY_ID.sub(b"", body)), [warning]
