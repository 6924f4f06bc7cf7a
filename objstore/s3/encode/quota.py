"""Encoder of GetBucketQuota, an objstore extension to S3."""

from __future__ import annotations

from objstore.s3.encode.documents import xml_reply
from objstore.s3.outputs import QuotaOutput
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request
from objstore.s3.xml import tag

__all__ = ["quota"]


def quota(output: QuotaOutput, _request: S3Request) -> Reply:
    """Write the limits that hold, and what is used."""
    shown = {
        "Bytes": output.quota.bytes_max,
        "Objects": output.quota.objects_max,
        "UsedBytes": output.used_bytes,
        "UsedObjects": output.used_objects,
    }
    inner = "".join(tag(name, str(value)) for name, value in shown.items() if value is not None)
    return xml_reply("QuotaConfiguration", inner)
