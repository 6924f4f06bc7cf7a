"""Routes for bucket quotas, usage and the state of drives and nodes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Annotated, Any, Final

import msgspec

from objstore import __version__
from objstore.api.minio.config_targets import listed_arn
from objstore.api.minio.request import AdminError, AdminRequest, Route
from objstore.cluster.drive_capacities import read_drive_counts
from objstore.iam.authorization.permission import question_of
from objstore.iam.authorization.resources import ANY_RESOURCE, Resource
from objstore.iam.errors import Denied
from objstore.iam.state.records import account_named
from objstore.model.drive_roles import CATALOG_ROLE
from objstore.model.errors import NoSuchBucket, Unavailable
from objstore.model.objects import BucketRecord, Quota, Usage
from objstore.policy.decision import ApplicablePolicies, decide
from objstore.policy.document import BUCKET_ARN
from objstore.s3.authorization.access import rights_of
from objstore.s3.syntax.dates import iso_date
from objstore.service.access.identities import ROOT

__all__ = ["ROUTES", "authorized_bucket", "describe_servers", "may_on_store", "node_states"]

_ONLINE: Final = frozenset({"self", "alive", "suspect"})
_Bytes = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]


class _Quota(msgspec.Struct):
    quota: _Bytes = 0
    size: _Bytes = 0
    """The newer name of `quota`."""
    quotatype: str = ""
    rate: int = 0
    requests: int = 0


def _is_allowed(
    request: AdminRequest, action: str, resource: Resource, rights: ApplicablePolicies
) -> bool:
    return decide(question_of(request.call, action, resource), rights).is_allowed


def may_on_store(request: AdminRequest, action: str) -> bool:
    rights = request.call.caller.rights(account_named(ROOT))
    return _is_allowed(request, action, ANY_RESOURCE, rights)


def _may_on_bucket(request: AdminRequest, action: str, bucket: BucketRecord) -> bool:
    resource = Resource(BUCKET_ARN + bucket.name, bucket.name, bucket.tags)
    return _is_allowed(request, action, resource, rights_of(request.call.caller, bucket))


async def authorized_bucket(request: AdminRequest, action: str) -> BucketRecord:
    """Return the bucket that the query names. `mc` leaves a trailing slash or a prefix on the name."""
    bucket = await request.backend.registry.find(request.required("bucket").partition("/")[0])
    if bucket is None:
        raise NoSuchBucket
    if not _may_on_bucket(request, action, bucket):
        raise Denied(f"This request needs {action}.")
    return bucket


async def _get_quota(request: AdminRequest) -> dict[str, Any]:
    bucket = await authorized_bucket(request, "objstore:GetBucketQuota")
    limit = None if bucket.quota is None else bucket.quota.bytes_max
    kind = {} if limit is None else {"quotatype": "hard"}
    return {"quota": limit or 0, "size": limit or 0, "rate": 0, "requests": 0, **kind}


async def _set_quota(request: AdminRequest) -> None:
    """Set the byte limit, or remove it with 0. A limit on the number of objects stays."""
    bucket = await authorized_bucket(request, "objstore:PutBucketQuota")
    if not request.call.caller.identity.is_root:
        raise AdminError(403, "AccessDenied", "Access Denied. Only root can set quotas.")
    wanted = request.document(_Quota)
    if wanted.rate or wanted.requests or wanted.quotatype not in {"", "hard"}:
        raise AdminError(
            501,
            "NotImplemented",
            "Quotas other than a hard size limit are not implemented. For rate limits, use `objstore-node limit set` instead.",
        )

    def limited(present: BucketRecord) -> BucketRecord:
        quota = Quota(wanted.size or wanted.quota or None, (present.quota or Quota()).objects_max)
        return msgspec.structs.replace(present, quota=None if quota == Quota() else quota)

    await request.backend.registry.change(bucket, limited)


async def _all_buckets(request: AdminRequest) -> list[BucketRecord]:
    return [bucket async for bucket in request.backend.registry.scan()]


async def _usage(request: AdminRequest, buckets: Sequence[BucketRecord]) -> dict[str, Usage]:
    return {bucket.name: await request.backend.catalog.usage(bucket) for bucket in buckets}


def _total(usage: Mapping[str, Usage]) -> Usage:
    return Usage(*map(sum, zip(*map(msgspec.structs.astuple, usage.values()), strict=True)))


def _counts(usage: Usage) -> dict[str, int]:
    return {
        "objectsCount": usage.objects,
        "versionsCount": usage.versions,
        "deleteMarkersCount": usage.delete_markers,
    }


async def _data_usage(request: AdminRequest) -> dict[str, Any]:
    """Return the exact usage of the buckets that the caller may list. `mc stat` shows zeros if this route fails."""
    is_wide = request.call.caller.reaches_all_accounts
    registry = request.backend.registry
    buckets = await (_all_buckets(request) if is_wide else registry.owned_by(request.call.account))
    listable = [one for one in buckets if _may_on_bucket(request, "s3:ListBucket", one)]
    usage = await _usage(request, listable)
    total = _total(usage)
    return {
        "lastUpdate": iso_date(request.call.now),
        **_counts(total),
        "objectsTotalSize": total.size_bytes,
        "bucketsCount": len(usage),
        "bucketsUsageInfo": {
            name: {"size": one.size_bytes, **_counts(one)} for name, one in usage.items()
        },
        "bucketsSizes": {name: one.size_bytes for name, one in usage.items()},
    }


async def _nodes(request: AdminRequest) -> Sequence[Mapping[str, Any]]:
    nodes = await request.backend.status("nodes")
    alone = [{"address": request.host, "state": "self", "version": __version__}]
    return alone if nodes is None else list(nodes["nodes"])


def _states(nodes: Sequence[Mapping[str, Any]]) -> dict[str, str]:
    return {one["address"]: "online" if one["state"] in _ONLINE else "offline" for one in nodes}


async def node_states(request: AdminRequest) -> dict[str, str]:
    """Return `online` or `offline` for the address of each node."""
    return _states(await _nodes(request))


async def _info(request: AdminRequest) -> dict[str, Any]:
    if not may_on_store(request, "objstore:GetCluster"):
        raise Denied("This request needs objstore:GetCluster.")
    cluster = await request.backend.status("cluster")
    counts: Mapping[str, int] = {}
    with suppress(Unavailable):
        counts = await read_drive_counts(request.backend.control)
    described = describe_servers(cluster, await _nodes(request), request.backend.uptime_s(), counts)
    buckets = await _all_buckets(request)
    try:
        total, problem = _total(await _usage(request, buckets)), {}
    except Unavailable:  # the state of drives and nodes matters most when the catalog is down
        total, problem = Usage(), {"error": "the catalog is unavailable"}
    targets = [target for target in await request.backend.targets.list() if target.takes_events]
    arns = (listed_arn(target, request.call.origin.region) for target in targets)
    return {
        "mode": "online",
        "sqsARN": list(filter(None, arns)),
        "region": request.call.origin.region,
        "deploymentID": cluster["cluster_id"],
        "buckets": {"count": len(buckets)},
        "objects": {"count": total.objects, **problem},
        "versions": {"count": total.versions, **problem},
        "deletemarkers": {"count": total.delete_markers, **problem},
        "usage": {"size": total.size_bytes, **problem},
        **described,
    }


def describe_servers(
    cluster: Mapping[str, Any],
    nodes: Sequence[Mapping[str, Any]],
    uptime_s: int,
    counts: Mapping[str, int],
) -> dict[str, Any]:
    """Translate the `cluster` and `nodes` responses. The ring has no erasure sets, but `mc` derives capacity from them.

    `counts` has the number of drives that share each drive's filesystem. Each shows its share, because `mc` adds them up.
    For the same reason, catalog drives are left out.
    """
    drives = [drive for drive in cluster["drives"] if drive.get("role") != CATALOG_ROLE]
    data, parity = map(int, cluster["scheme"].split("+"))
    network = _states(nodes)
    servers = [
        {
            "state": network[node["address"]],
            "endpoint": node["address"],
            "version": node["version"],
            "uptime": uptime_s if node["state"] == "self" else 0,
            "network": network,
            "poolNumber": 1,
            "poolNumbers": [1],
            "drives": [
                _drive(drive, counts, *_position(index, len(drives), data + parity))
                for index, drive in enumerate(drives)
                if drive["node"] == ("" if node["state"] == "self" else node["address"])
            ],
        }
        for node in nodes
    ]
    online = sum(drive["is_up"] for drive in drives)
    backend = {
        "backendType": "Erasure",
        "onlineDisks": online,
        "offlineDisks": len(drives) - online,
        "standardSCParity": parity,
        "totalSets": [-(-len(drives) // (data + parity))],
        "totalDrivesPerSet": [data + parity],
    }
    return {"backend": backend, "servers": servers}


def _position(index: int, drives_count: int, width: int) -> tuple[int, int]:
    """Return a drive's set and index. `mc` counts the low indexes as usable space, so a partial set is spread over all."""
    set_index, within = divmod(index, width)
    count = min(width, drives_count - set_index * width)
    return set_index, (2 * within + 1) * width // (2 * count)


def _drive(
    drive: Mapping[str, Any], counts: Mapping[str, int], set_index: int, index: int
) -> dict[str, Any]:
    size, free = (
        drive[key] // counts.get(drive["slot"], 1) for key in ("size_bytes", "free_bytes")
    )
    return {
        "endpoint": drive["directory"],
        "path": drive["directory"],
        "uuid": drive["slot"],
        "state": "ok" if drive["is_up"] else "offline",
        "totalspace": size,
        "usedspace": size - free,
        "availspace": free,
        "pool_index": 0,
        "set_index": set_index,
        "disk_index": index,
    }


ROUTES: Final = (
    Route("GET", "get-bucket-quota", "GetBucketQuota", _get_quota, is_on_bucket=True),
    Route("PUT", "set-bucket-quota", "SetBucketQuota", _set_quota, is_on_bucket=True),
    Route("GET", "datausageinfo", "DataUsageInfo", _data_usage),
    Route("GET", "info", "ServerInfo", _info),
)
