"""Routes for the remote targets of `mc replicate`. Each is an ordinary S3 target for one source and one destination bucket."""

from __future__ import annotations

import asyncio
import hashlib
import re
from typing import Any, Final

import msgspec

from objstore.api.minio.quota_and_status import authorized_bucket, may_on_store
from objstore.api.minio.request import AdminError, AdminRequest, Route
from objstore.iam.errors import Denied, ValidationError
from objstore.model.buckets.replication import consumer_name
from objstore.model.host_id import is_same_store
from objstore.model.objects import BucketRecord, Versioning
from objstore.model.targets import Target, check_target, mc_prefix
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import S3Client, S3Endpoint
from objstore.service.events.change_log import consumer_statuses

__all__ = ["ROUTES", "RemoteTarget", "target_of"]

_MANAGE: Final = ("objstore:ManageTargets", "s3:PutReplicationConfiguration")
_PROBE_S: Final = 3.0
_CHECK_S: Final = 15.0
_NS_PER_SECOND: Final = 10**9


class _Keys(msgspec.Struct, frozen=True, rename="camel"):
    access_key: str = ""
    secret_key: str = ""
    session_token: str = ""


class RemoteTarget(msgspec.Struct, rename="camel"):
    """A target as MinIO's clients send it."""

    endpoint: str
    targetbucket: str
    credentials: _Keys
    secure: bool = False
    arn: str = ""
    type: str = "replication"
    region: str = ""
    path: str = ""
    bandwidthlimit: int = 0
    replication_sync: bool = False
    edge: bool = False
    insecure_tls: bool = msgspec.field(default=False, name="insecureTLS")


def target_of(remote: RemoteTarget, bucket: str, bucket_id: bytes) -> Target:
    """Translate a definition. Its name follows from its address, so a script that runs again adds no second target."""
    for is_wanted, reason in (
        (remote.replication_sync, "objstore replicates only in the background. Omit --sync."),
        (
            remote.bandwidthlimit,
            "objstore cannot limit the bandwidth of replication. Omit --bandwidth.",
        ),
        (remote.path == "off", "objstore addresses destination buckets by path. Omit --path."),
        (remote.insecure_tls, "objstore always verifies certificates. Trust the issuer instead."),
        (remote.edge or remote.type != "replication", "objstore has no edge or tier targets."),
    ):
        if is_wanted:
            raise AdminError(501, "NotImplemented", reason)
    if not re.fullmatch(r"[\w.-]{3,255}", remote.targetbucket, re.ASCII):
        raise ValidationError("The name of the remote bucket is invalid.")
    if not re.fullmatch(r"[\w.:\[\]-]+", remote.endpoint, re.ASCII):
        raise ValidationError("The endpoint must be HOST or HOST:PORT.")
    scheme, port = ("https", ":443") if remote.secure else ("http", ":80")
    url = f"{scheme}://{remote.endpoint.removesuffix(port)}"
    name = (
        mc_prefix(bucket_id)
        + hashlib.sha256(f"{url}/{remote.targetbucket}".encode()).hexdigest()[:12]
    )
    limits = {"buckets": bucket, "destinations": remote.targetbucket, "region": remote.region}
    options = msgspec.structs.asdict(remote.credentials) | limits
    target = Target(name, "s3", url, {key: value for key, value in options.items() if value})
    check_target(target)
    return target


def _arn(target: Target) -> str:
    return f"arn:minio:replication::{target.name}:{target.option('destinations')}"


async def _bucket(request: AdminRequest, on_store: str, on_bucket: str) -> BucketRecord:
    if not may_on_store(request, on_store):
        raise Denied(f"This request needs {on_store}.")
    return await authorized_bucket(request, on_bucket)


async def _own_targets(request: AdminRequest, bucket: BucketRecord) -> dict[str, Target]:
    targets = await request.backend.targets.list(mc_prefix(bucket.bucket_id))
    return {_arn(target): target for target in targets if target.kind == "s3"}


async def _set(request: AdminRequest) -> str:
    backend, bucket = request.backend, await _bucket(request, *_MANAGE)
    remote = request.document(RemoteTarget)
    target = _merged(request, remote, bucket, await _own_targets(request, bucket))
    await backend.replication.require_may_define(request.call.caller, target)
    if await backend.registry.versioning.get(bucket, request.call.now) is not Versioning.ENABLED:
        message = f"Enable versioning on the source bucket {bucket.name}."
        raise AdminError(400, "ReplicationSourceNotVersionedError", message)
    if not await _is_versioned(request, bucket, target, remote.targetbucket, _CHECK_S):
        message = f"Enable versioning on the remote bucket {remote.targetbucket}."
        raise AdminError(400, "RemoteTargetNotVersionedError", message)
    await backend.targets.put(target)
    return _arn(target)


def _merged(
    request: AdminRequest, remote: RemoteTarget, bucket: BucketRecord, own: dict[str, Target]
) -> Target:
    """Return the target to store. If it replaces one, it has that one's name, certificates and grants."""
    new = target_of(remote, bucket.name, bucket.bucket_id)
    same_bucket = {a: t for a, t in own.items() if t.option("destinations") == remote.targetbucket}
    if request.optional("update") == "true":
        old = same_bucket.get(remote.arn)
        if old is None:
            message = (
                "mc did not add this target. Change it with `objstore-node target add --replace`."
            )
            raise AdminError(404, "XMinioAdminRemoteTargetNotFoundError", message)
    else:
        old = next((one for one in same_bucket.values() if one.url == new.url), None)
    if old is None:
        while _arn(new) in own:  # An update has moved that target to another address.
            new = msgspec.structs.replace(new, name=f"{new.name}0")
        return new
    kept = {name: old.options[name] for name in ("ca", "accounts") if name in old.options}
    return msgspec.structs.replace(new, name=old.name, options=kept | new.options)


async def _is_versioned(
    request: AdminRequest, bucket: BucketRecord, target: Target, remote: str, timeout_s: float
) -> bool:
    """Ask the destination. Raises `AdminError` if it cannot be used, with a status that `mc` does not retry."""
    backend = request.backend
    try:
        async with (
            S3Client(S3Endpoint.of_target(target), backend.clock) as client,
            asyncio.timeout(timeout_s),
        ):
            response = await client.request("GET", remote, query={"versioning": ""})
        status = response.document("VersioningConfiguration").text_of("Status")
    except (OutboundError, TimeoutError) as error:
        cause = str(error) or f"{target.hosts} did not respond within {timeout_s:g} seconds"
        message = f"Cannot use the remote bucket {remote}: {cause}"
        raise AdminError(404, "XMinioAdminReplicationRemoteConnectionError", message) from error
    if remote == bucket.name and is_same_store(
        backend.host_id, response.headers.get("x-amz-id-2", "")
    ):
        message = "The remote bucket is the source bucket itself. Name another one."
        raise AdminError(400, "XMinioAdminRemoteIdenticalToSource", message)
    return status == "Enabled"


async def _list(request: AdminRequest) -> list[dict[str, Any]]:
    """Include the other targets that the bucket's rules name, so that `mc` shows their state too."""
    backend = request.backend
    bucket = await _bucket(request, "objstore:ListTargets", "s3:GetReplicationConfiguration")
    own = await _own_targets(request, bucket)
    found = {arn: (target, target.option("destinations")) for arn, target in own.items()}
    for rule in (await backend.replication.read(bucket)).rules:
        name, _, remote = rule.destination.partition("/")
        if (target := await backend.targets.find(name)) and target.kind == "s3":
            found[rule.bucket_arn] = target, remote
    statuses = await consumer_statuses(backend.catalog, bucket)

    async def describe(arn: str, target: Target, remote: str) -> dict[str, Any]:
        link = await _link(request, bucket, target, remote)
        status = statuses.get(consumer_name(f"{target.name}/{remote}"))
        return {
            "arn": arn,
            "type": "replication",
            "api": "s3v4",
            "sourcebucket": bucket.name,
            "targetbucket": remote,
            "endpoint": target.hosts,
            "secure": target.url.startswith("https:"),
            "region": target.options.get("region", ""),
            "credentials": {"accessKey": target.option("access_key")},
            "disableProxy": True,
            "isOnline": bool(link) and not (status and status.error),
            "latency": link,
        }

    return await asyncio.gather(*(describe(arn, *found[arn]) for arn in found))


async def _link(
    request: AdminRequest, bucket: BucketRecord, target: Target, remote: str
) -> dict[str, int]:
    """Return the latency of one request, or nothing if it fails."""
    clock = request.backend.clock
    started_s = clock.monotonic_s()
    try:
        await _is_versioned(request, bucket, target, remote, _PROBE_S)
    except AdminError:
        return {}
    return dict.fromkeys(
        ("curr", "avg", "max"), int((clock.monotonic_s() - started_s) * _NS_PER_SECOND)
    )


async def _remove(request: AdminRequest) -> None:
    """`mc replicate rm` calls this after each rule. A target stays if another rule names it, or if `mc` did not add it."""
    backend, bucket = request.backend, await _bucket(request, *_MANAGE)
    target = (await _own_targets(request, bucket)).get(request.required("arn"))
    if target is not None and not (await backend.replication.read(bucket)).uses(target.name):
        await backend.targets.remove(target.name)


ROUTES: Final = (
    Route("PUT", "set-remote-target", "SetBucketTarget", _set, decrypts=True, is_on_bucket=True),
    Route("GET", "list-remote-targets", "GetBucketTarget", _list, is_on_bucket=True),
    Route(
        "DELETE", "remove-remote-target", "SetBucketTarget", _remove, status=204, is_on_bucket=True
    ),
)
