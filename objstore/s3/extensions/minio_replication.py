"""MinIO's extensions to the S3 API for `mc replicate status` and `mc replicate resync`. Their responses are JSON."""

from __future__ import annotations

from typing import Final

import msgspec

from objstore.model.errors import NotImplementedByStore
from objstore.s3.operation import Access, Operation, row
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request

__all__ = ["MINIO_REPLICATION", "MinioReplicationInput"]


class MinioReplicationInput(msgspec.Struct, frozen=True):
    """The query parameters of these operations."""

    arn: str
    """Selects one destination; empty for all."""
    is_version_2: bool


def _decode(request: S3Request, _document: object) -> MinioReplicationInput:
    query = request.query
    if query.get("older-than"):
        raise NotImplementedByStore(
            "A resync cannot be limited by age. Omit --older-than: it then sends all that the destination lacks."
        )
    return MinioReplicationInput(query.get("arn") or "", query.get("replication-metrics") == "2")


def _encode(output: object, _request: S3Request) -> Reply:
    return Reply(200, [(b"Content-Type", b"application/json")], msgspec.json.encode(output))


def _row(name: str, request: str, handler: str, parameters: str = "") -> Operation:
    action = f"s3:{request[:3].capitalize()}ReplicationConfiguration"
    plain = row(name, request, action, Access.OWNER, parameters=parameters, handler=handler)
    return msgspec.structs.replace(plain, decode=_decode, encode=_encode)


MINIO_REPLICATION: Final = (
    _row("GetBucketReplicationMetrics", "GET /B?replication-metrics", "get_replication_metrics"),
    _row("GetBucketReplicationResync", "GET /B?replication-reset-status", "get_resync", "arn"),
    _row(
        "StartBucketReplicationResync",
        "PUT /B?replication-reset",
        "start_resync",
        "arn older-than reset-id",
    ),
)
