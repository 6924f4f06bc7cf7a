"""The names, types and labels of MinIO's metrics in its three versions, and their exposition."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from types import SimpleNamespace
from typing import Final

from objstore.observability.metrics import OperationCounts
from objstore.runtime.lazy_imports import prometheus, prometheus_exposition
from objstore.s3.routing.operations import OPERATIONS

__all__ = ["Sample", "exposition", "request_samples"]

Sample = tuple[str, str, int]
"""A name of version 2, the operation, bucket or drive if it has one, and the value."""

_TABLE: Final = """
cluster_health_status                cluster        -                                 cluster_erasure_set_overall_health
cluster_nodes_online_total           cluster,node   minio_nodes_online                cluster_health_nodes_online_count
cluster_nodes_offline_total          cluster,node   minio_nodes_offline               cluster_health_nodes_offline_count
cluster_drive_total                  cluster        minio_drives_total                cluster_health_drives_count
cluster_drive_online_total           cluster        -                                 cluster_health_drives_online_count
cluster_drive_offline_total          cluster        minio_disks_offline               cluster_health_drives_offline_count
cluster_capacity_raw_total_bytes     cluster        minio_capacity_raw_total          cluster_health_capacity_raw_total_bytes
cluster_capacity_raw_free_bytes      cluster        minio_capacity_raw_free_total     cluster_health_capacity_raw_free_bytes
cluster_capacity_usable_total_bytes  cluster        minio_capacity_usable_total       cluster_health_capacity_usable_total_bytes
cluster_capacity_usable_free_bytes   cluster        minio_capacity_usable_free_total  cluster_health_capacity_usable_free_bytes
cluster_bucket_total                 cluster        -                                 cluster_usage_objects_buckets_count
cluster_usage_total_bytes            cluster        -                                 cluster_usage_objects_total_bytes
cluster_usage_object_total           cluster        -                                 cluster_usage_objects_count
bucket_usage_total_bytes             bucket         bucket_usage_size                 cluster_usage_buckets_total_bytes
bucket_usage_object_total            bucket         bucket_objects_count              cluster_usage_buckets_objects_count
node_drive_total_bytes               node,resource  disk_storage_total                -
node_drive_used_bytes                node,resource  disk_storage_used                 -
node_drive_free_bytes                node           disk_storage_available            -
s3_requests_total                    cluster,node   s3_requests_total                 api_requests_total
s3_requests_errors_total             cluster,node   s3_errors_total                   api_requests_errors_total
s3_requests_4xx_errors_total         cluster,node   -                                 api_requests_4xx_errors_total
s3_requests_5xx_errors_total         cluster,node   -                                 api_requests_5xx_errors_total
"""
"""The name and the paths in version 2, and the names in versions 1 and 3. Versions 2 and 3 add the prefix `minio_`."""
_SERIES: Final = {row[0]: row[1:] for row in map(str.split, _TABLE.strip().splitlines())}
_RENAMED: Final = {
    "CreateBucket": "PutBucket", "CreateMultipartUpload": "NewMultipartUpload", "DeleteObjects": "DeleteMultipleObjects",
    "ListObjects": "ListObjectsV1", "ListParts": "ListObjectParts", "PostObject": "PostPolicyBucket",
    "UploadPart": "PutObjectPart", "UploadPartCopy": "CopyObjectPart",
    "Acl": "ACL", "Replication": "ReplicationConfig", "ObjectLockConfiguration": "BucketObjectLockConfig", "Configuration": "",
}  # fmt: skip
"""How the name of an operation ends in S3 and in MinIO. The first match applies."""


def request_samples(operations: Mapping[str, OperationCounts]) -> list[Sample]:
    """Return the counters of the S3 operations."""
    counts: Counter[tuple[str, str]] = Counter()
    for name in operations.keys() & {row.name for row in OPERATIONS}:
        end = next(filter(name.endswith, _RENAMED), "")
        api = name.removesuffix(end) + _RENAMED.get(end, "")
        for status, count in operations[name].statuses.items():
            for kind in ("",) if status < 400 else ("", "errors_", f"{status // 100}xx_errors_"):
                counts[f"s3_requests_{kind}total", api] += count
    return [(*series, count) for series, count in sorted(counts.items())]


def exposition(path: str, servers: Mapping[str, Iterable[Sample]]) -> bytes:
    """Render those samples of each server that MinIO has at a path."""
    families: dict[str, prometheus.Metric] = {}
    for server, samples in servers.items():
        for key, subject, value in samples:
            name, labels = _series(path, key, subject, server)
            if name != "-":
                if name not in families:
                    kind = "counter" if key.startswith("s3_") else "gauge"
                    stem = name.removesuffix("_total") if kind == "counter" else name
                    families[name] = prometheus.Metric(stem, key.replace("_", " "), kind)
                families[name].add_sample(name, labels, value)
    return prometheus_exposition.generate_latest(SimpleNamespace(collect=families.values))


def _series(path: str, key: str, subject: str, server: str) -> tuple[str, dict[str, str]]:
    """Return the name, or `-` if the path lacks it, and the labels. A newer node can send a key that is unknown here."""
    paths, first, third = _SERIES.get(key, ["-"] * 3)
    label = {"s3": "api", "bucket": "bucket", "node": "drive"}.get(key.partition("_")[0])
    labels = {label: subject.lower() if label == "api" else subject} if label else {}
    if path.startswith("/minio/prometheus/"):
        return first, {"disk": subject} if label == "drive" else labels
    if path.startswith("/minio/v2/"):
        return f"minio_{key}" if path.rpartition("/")[2] in paths else "-", labels | {
            "server": server
        }
    group = path.removeprefix("/minio/metrics/v3").strip("/").replace("/", "_").replace("-", "_")
    name = f"minio_{third}" if third != "-" and third.startswith(group) else "-"
    return name, {"name": subject, "type": "s3", "server": server} if label == "api" else labels
