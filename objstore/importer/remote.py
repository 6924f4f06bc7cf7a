"""Access to one bucket of an S3 server: the source of an import, or its destination."""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from functools import partial
from typing import Final

from objstore.importer.listing import (
    ARCHIVED,
    CUSTOMER_KEY,
    Page,
    etag_of,
    lock_of,
    parse_page,
    tags_of,
    without_user_metadata,
)
from objstore.importer.records import NULL, Attributes, Content, ItemError, Piece, Setting, Version
from objstore.importer.retry import Retry
from objstore.model.lifecycle.rules import MinimumSize
from objstore.model.limits import MIB
from objstore.outbound.errors import OutboundError
from objstore.outbound.fallbacks import Extra, Omitted
from objstore.outbound.rejections import is_denied, is_unsupported
from objstore.outbound.s3 import Query, S3Client, content_md5
from objstore.outbound.s3_response import Download, Response
from objstore.s3.configurations.lifecycle import MINIMUM_SIZE_HEADER
from objstore.s3.syntax.dates import parse_http_date
from objstore.s3.syntax.xml import Element, document, tag

__all__ = ["RemoteBucket"]

_LISTED_ATTRIBUTES: Final = Extra(
    "the listing parameter `metadata`", "tags and locks are read for each object"
)
"""An extension of MinIO and objstore. Amazon S3 ignores it."""
_ENCODED_KEYS: Final = Extra(
    "the listing parameter `encoding-type`",
    "a key with control characters can make the listing fail",
    mentions=("encoding-type",),
)
_CHECKSUMS: Final = Extra(
    "checksums",
    "bodies are verified only by their ETags",
    mentions=("x-amz-checksum-mode",),
)
_PART_NUMBERS: Final = Extra(
    "reads by part number", "multipart objects lose their part boundaries", varies=True
)
_TAGS: Final = Extra("GetObjectTagging", "no tags are imported", varies=True)

_MINIO_HOST_ID: Final = re.compile(r"[0-9a-f]{64}")
"""Identifies MinIO behind a proxy that replaces the `Server` header."""
_AFTER_ALGORITHM: Final = re.compile(rb"(?=<BlockedEncryptionTypes>|</Rule>)")
_MISSING: Final = ("NoSuchKey", "NoSuchVersion")
_CHANGED: Final = "it changed after it was listed; the next pass imports the change"


class RemoteBucket:
    """Implements `BucketSource`. Only listings and reads of configurations retry by themselves."""

    has_configuration = True

    def __init__(self, client: S3Client, name: str, prefix: bytes, retry: Retry) -> None:
        self.client = client
        self.name = name
        self.prefix = prefix
        self.versioning: str | None = None
        self.is_locked = True
        self.lists_attributes = False
        self.lists_versions = True
        self.listed_at = 0
        """The server's time in milliseconds at the first page of the last listing, rounded down."""
        self._retry = retry
        self._fallbacks = client.fallbacks[name]

    async def document(self, name: str) -> Setting | None:
        try:
            response = await self._retry(
                partial(self.client.request, "GET", self.name, query={name: ""})
            )
        except OutboundError as error:
            if is_denied(error):
                return None
            is_absent = error.status == 404 and error.code != "NoSuchBucket"
            if is_absent or is_unsupported(error):
                return Setting()
            raise
        size, server = (response.headers.get(one, "") for one in (MINIMUM_SIZE_HEADER, "server"))
        if _MINIO_HOST_ID.fullmatch(response.headers.get("x-amz-id-2", "")):
            server = "MinIO"
        body = response.body
        # `server` omits this default. The journal has digests of the form that includes it.
        if name == "encryption" and b"<BucketKeyEnabled" not in body:
            body = _AFTER_ALGORITHM.sub(
                b"<BucketKeyEnabled>false</BucketKeyEnabled>", body, count=1
            )
        return Setting(body, "" if size == MinimumSize.ALL_CLASSES.value else size, server)

    async def pages(self) -> AsyncGenerator[list[Version], None]:
        self.lists_versions = self.lists_attributes = True
        self.listed_at = 0
        base: dict[str, str | bytes] = {"prefix": self.prefix, "versions": ""}
        try:
            page = await self._retry(partial(self._page, base))
        except OutboundError as error:
            if self.versioning or not (is_unsupported(error) or error.status == 403):
                raise
            self.lists_versions = False
            base = {"prefix": self.prefix, "list-type": "2"}
            page = await self._retry(partial(self._page, base))
        async for versions in self._following(base, page):
            if any(not one.is_marker and None in (one.tags, one.lock) for one in versions):
                self.lists_attributes = False
            yield versions

    async def history(self, key: bytes) -> list[Version]:
        """Return the versions of one key, oldest first, at a server that lists keys in order."""
        base: Query = {"prefix": key, "versions": "", "max-keys": "100"}
        found: list[Version] = []
        first = await self._retry(partial(self._page, base))
        async with aclosing(self._following(base, first)) as pages:
            async for versions in pages:
                found += [version for version in versions if version.key == key]
                if versions and versions[-1].key != key:
                    break
        return found[::-1]

    @asynccontextmanager
    async def open(self, version: Version, piece: Piece | None = None) -> AsyncIterator[Content]:
        query, headers, size = self.selector(version), {}, None
        if piece is None:
            size = version.size
        elif piece.size is None:
            query["partNumber"] = str(piece.number)
        else:
            size = piece.size
            headers["range"] = f"bytes={piece.start}-{piece.start + size - 1}"
        extras = [] if piece else [_CHECKSUMS]

        async def start(omitted: Omitted) -> Download:
            mode = {"x-amz-checksum-mode": "ENABLED"} if extras and not omitted else {}
            return await stack.enter_async_context(
                self.client.download(
                    self.name, version.key, query=query, headers=headers | mode, size=size
                )
            )

        async with AsyncExitStack() as stack:
            try:
                download, _ = await self._fallbacks.attempt(extras, start)
            except OutboundError as error:
                raise _explained(error) from None
            _require_same(version, download.headers)
            length = download.headers.get("content-length", str(size))
            if not length.isdecimal() or size not in (None, int(length)):
                raise ItemError(f"the source sent {length} bytes instead of {size}")
            yield Content(download.headers, int(length), download.chunks())

    async def describe(self, version: Version) -> tuple[Mapping[str, str], int]:
        count = int(version.etag.partition("-")[2] or 0)

        async def head(omitted: Omitted) -> dict[str, str]:
            return await self._head(version, {"partNumber": "1"} if count and not omitted else {})

        try:
            headers, omitted = await self._fallbacks.attempt([_PART_NUMBERS] if count else [], head)
        except OutboundError as error:
            if error.retryable:
                raise
            # Unlike a HEAD, a GET tells the reason.
            async with self.open(version) as content:
                return content.headers, 0
        _require_same(version, headers)
        length = headers.get("content-length", "")
        is_valid = count == 1 or (length.isdecimal() and 5 * MIB <= int(length) < version.size)
        has_parts = is_valid and headers.get("x-amz-mp-parts-count") == str(count)
        return headers, count if has_parts and not omitted else 0

    async def require_readable(self, version: Version) -> None:
        query, headers = self.selector(version), {"range": "bytes=0-0"} if version.size else {}
        if version.obstacle == ARCHIVED:
            restore = (await self._head(version, {})).get("x-amz-restore", "")
            if 'ongoing-request="false"' not in restore:
                raise ItemError(ARCHIVED)
        try:
            async with self.client.download(self.name, version.key, query=query, headers=headers):
                return
        except OutboundError as error:
            raise _explained(error) from None

    async def tags(self, version: Version) -> str:
        query = {**self.selector(version), "tagging": ""}
        request = partial(self.client.request, "GET", self.name, version.key, query=query)
        try:
            response = await self._fallbacks.call(_TAGS, request)
        except OutboundError as error:
            raise _explained(error) from None
        if response is None:
            return ""
        found = [one for tags in response.document("Tagging").children for one in tags.children]
        pairs = [{child.name: child.text for child in one.children} for one in found]
        return tags_of((pair.get("Key", ""), pair.get("Value", "")) for pair in pairs)

    async def attributes(self, version: Version) -> Attributes:
        lock = lock_of(await self._head(version, {})) if self.is_locked else ""
        return Attributes(await self.tags(version), lock)

    async def is_deleted(self, version: Version) -> bool:
        query, first_byte = self.selector(version), {"range": "bytes=0-0"}
        try:
            async with self.client.download(
                self.name, version.key, query=query, headers=first_byte
            ):
                return False
        except OutboundError as error:
            if error.retryable:
                raise
            return error.status == 404 and error.code in _MISSING

    async def delete(self, version: Version) -> bool:
        """Delete a version, unless a client has just replaced it. Only null versions can be replaced."""
        request, selector = self.client.request, self.selector(version)
        try:
            if version.version_id != NULL or version.is_marker:
                await request("DELETE", self.name, version.key, query=selector)
            elif not selector:
                headers = {"if-match": f'"{version.etag}"'}
                await request("DELETE", self.name, version.key, headers=headers)
            else:  # Only DeleteObjects accepts a condition together with a version ID.
                entry = (
                    tag("Key", version.key.decode())
                    + tag("VersionId", NULL)
                    + tag("ETag", version.etag)
                )
                body = document("Delete", f"<Object>{entry}</Object>{tag('Quiet', True)}")
                response = await request(
                    "POST", self.name, query={"delete": ""}, headers=content_md5(body), body=body
                )
                for failure in response.document("DeleteResult").children_named("Error"):
                    raise ItemError(f"it cannot be deleted: {failure.text_of('Message')}")
        except OutboundError as error:
            if error.status not in (404, 412):
                raise
            return False
        return True

    def omissions(self) -> list[str]:
        """Describe what the server has rejected so far, and what that means for the import."""
        return [
            f"the source rejects {extra.name}, so {extra.effect} ({cause})"
            for extra, cause in self._fallbacks.used.items()
        ]

    def selector(self, version: Version) -> dict[str, str]:
        """Return the query that addresses a version."""
        is_plain = version.source_id == "null" and (
            self.versioning == "" or not self.lists_versions
        )
        return {} if is_plain else {"versionId": version.source_id}

    async def _head(self, version: Version, query: Query) -> dict[str, str]:
        query = {**self.selector(version), **query}
        return (await self.client.request("HEAD", self.name, version.key, query=query)).headers

    async def _following(self, base: Query, page: Page) -> AsyncGenerator[list[Version], None]:
        yield page.versions
        while page.following:
            marker = page.following
            page = await self._retry(partial(self._page, {**base, **marker}))
            if page.following == marker:
                raise OutboundError("the listing repeats the same page", retryable=True)
            yield page.versions

    async def _page(self, query: Query) -> Page:
        async def send(omitted: Omitted, *, has_attributes: bool = True) -> Response:
            more = {} if _ENCODED_KEYS in omitted else {"encoding-type": "url"}
            if has_attributes and _LISTED_ATTRIBUTES not in omitted:
                more["metadata"] = "true"
            return await self.client.request("GET", self.name, query={**query, **more})

        response, omitted = await self._fallbacks.attempt([_LISTED_ATTRIBUTES, _ENCODED_KEYS], send)
        try:
            listing = _listing(response, query)
        except OutboundError:
            if b"<UserMetadata" not in response.body:
                raise
            # The metadata of one object must not make the whole page unreadable.
            listing = _listing(await send(omitted, has_attributes=False), query)
        if not self.listed_at:
            self.listed_at = 1000 * (parse_http_date(response.headers.get("date", "")) or 0)
        is_minio = response.headers.get("server", "").startswith("MinIO")
        return parse_page(listing, has_locks=is_minio or not self.is_locked)


def _listing(response: Response, query: Query) -> Element:
    if "versions" in query and b"<ListBucketResult" in response.body[:200]:
        raise OutboundError("the server cannot list versions", retryable=False, status=501)
    plain = Response(response.status, response.headers, without_user_metadata(response.body))
    return plain.document("ListVersionsResult" if "versions" in query else "ListBucketResult")


def _require_same(version: Version, headers: Mapping[str, str]) -> None:
    if etag_of(headers.get("etag", "")) != version.etag:
        raise ItemError(_CHANGED if not version.obstacle else version.obstacle)


def _explained(error: OutboundError) -> Exception:
    if error.code in _MISSING:
        return ItemError("the source lists it, but no longer has it; the next pass checks again")
    if error.code == "InvalidObjectState":
        return ItemError(ARCHIVED)
    if error.status == 400 and "encrypt" in str(error).lower():
        return ItemError(f"{CUSTOMER_KEY} ({error})")
    return error
