"""Checks of both endpoints before anything is copied or compared."""

from __future__ import annotations

import asyncio
import base64
from dataclasses import replace
from functools import partial
from typing import Final

import msgspec

from objstore.importer.journal import Journal
from objstore.importer.options import Location
from objstore.importer.remote import RemoteBucket
from objstore.importer.report import Report
from objstore.importer.retry import Retry
from objstore.model.host_id import is_same_store
from objstore.model.instant import Clock
from objstore.model.sizes import UsableSpace, format_size
from objstore.model.startup import REQUIRES_TLS, StartupError
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import Query, S3Client

__all__ = ["choose_credentials", "require_objstore", "require_other_bucket", "warn_of_space"]

_CAPACITY_TIMEOUT_S: Final = 20.0


class _Capacity(msgspec.Struct):
    usable_free: tuple[UsableSpace, ...] = ()


async def require_objstore(client: S3Client, retry: Retry) -> None:
    """Another server would ignore the merge headers, and so store duplicates with new IDs."""
    body = b""
    try:
        body = (await retry(partial(client.request, "GET", "_", b"api/v1/openapi.json"))).body
    except OutboundError as error:
        if error.status not in (400, 404, 405, 501):
            raise
        if REQUIRES_TLS in str(error):
            raise StartupError(
                f"{client.host} requires TLS",
                next_step="begin --to with https://, and use a host name that the certificate lists",
            ) from error
    if b'"/imports"' not in body:
        raise StartupError(
            f"{client.host} is not the S3 endpoint of an objstore release that supports imports",
            next_step="check the scheme (http or https) and the port of --to, or upgrade the destination",
        )


async def warn_of_space(client: S3Client, journal: Journal, report: Report) -> None:
    """Warn if the listed versions that the destination lacks exceed its free space. Do nothing if that space is unknown."""
    try:
        async with asyncio.timeout(_CAPACITY_TIMEOUT_S):
            response = await client.request("GET", "_", b"api/v1/capacity")
        spaces = msgspec.json.decode(response.body, type=_Capacity).usable_free
    except (OutboundError, TimeoutError, msgspec.DecodeError):
        return
    above, needed, share = 0, 0, 0.0
    for space in spaces:
        size = journal.missing_bytes(above, space.object_bytes_max)
        above, needed = space.object_bytes_max, needed + size
        share += size / max(space.free_bytes, 1)
    if share > 1:
        reason = (
            f"the source will not fit: {format_size(needed)} remain to be copied, and after redundancy the destination "
            f"has free space for {format_size(needed / share)} of objects of these sizes. Add drives, or in a cluster choose a "
            "smaller overhead with `objstore-node tolerance --survive`; `objstore-node capacity` compares the choices"
        )
        report.warn("", b"", reason)


async def choose_credentials(
    client: S3Client, source: Location, report: Report, clock: Clock
) -> Location:
    """Return the source, without credentials if it is public and rejects those that the environment happens to have."""
    chain = source.endpoint.chain
    if chain is None or not chain.optional:
        await client.credentials()
        return source
    error = await _listing_error(client, source)
    if error is None or not (error.status in (400, 401, 403) or error.code == "NoCredentials"):
        return source
    public = replace(source, endpoint=msgspec.structs.replace(source.endpoint, chain=None))
    async with S3Client(public.endpoint, clock) as anonymous:
        if await _listing_error(anonymous, public) is not None:
            await client.credentials()
            return source
    report.show(f"Reading the source anonymously, because the AWS credentials failed: {error}")
    return public


async def _listing_error(client: S3Client, source: Location) -> OutboundError | None:
    query: Query = {"list-type": "2", "max-keys": "1", "prefix": source.prefix}
    try:
        await client.request("GET", source.bucket, query=query if source.bucket else None)
    except OutboundError as error:
        return error
    return None


async def require_other_bucket(
    source: RemoteBucket, destination: RemoteBucket, retry: Retry
) -> None:
    """Raise `StartupError` if two addresses lead to one bucket, which would look like a complete copy of itself."""
    if source.name != destination.name:
        return
    own = base64.b64decode(await retry(partial(_host_id, destination)))
    if own and is_same_store(own, await retry(partial(_host_id, source))):
        raise StartupError(
            f"SOURCE and --to are the same: both addresses lead to the bucket {source.name} of one store",
            next_step="correct one of them",
        )


async def _host_id(bucket: RemoteBucket) -> str:
    """An invalid request gets the ID in the body of its error, where a proxy does not remove it."""
    try:
        await bucket.client.request("GET", bucket.name, query={"list-type": "2", "max-keys": "-1"})
    except OutboundError as error:
        if error.retryable and not error.host_id:
            raise
        return error.host_id
    return ""
