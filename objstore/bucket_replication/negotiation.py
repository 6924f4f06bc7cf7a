"""Finds the headers with which a bucket of another S3 store accepts an upload. Replication and `target test` share it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from typing import Final, TypeVar

from objstore.bucket_replication import extras
from objstore.outbound.errors import OutboundError
from objstore.outbound.fallbacks import Extra, Omitted
from objstore.outbound.rejections import is_denied, is_unsupported
from objstore.outbound.s3 import S3Client
from objstore.s3.objects.encryption import ALGORITHMS, SSE_HEADER
from objstore.s3.objects.object_lock import MODE_HEADER

__all__ = ["Negotiation"]

T = TypeVar("T")

_ABORT_S: Final = 3.0


class Negotiation:
    """A *trial* opens and aborts a multipart upload. It meets the checks of a write, but sends no body and stores nothing."""

    def __init__(
        self, client: S3Client, remote: str, may_drop: Collection[str], *, is_minio: bool
    ) -> None:
        """MinIO rejects an encryption that it cannot provide, but does not confirm it when an upload opens."""
        self.may_drop = may_drop
        self.fallbacks = client.fallbacks[remote]
        self._client = client
        self._remote = remote
        self._encrypts = set(ALGORITHMS.values() if is_minio else ())
        self._keeps: dict[Extra, bool] = {}

    async def send(
        self,
        key: bytes,
        headers: Mapping[str, str],
        upload: Callable[[dict[str, str]], Awaitable[T]],
        *,
        is_cheap: bool,
    ) -> tuple[T, Omitted]:
        """Call `upload` with the headers that the store accepts. Unless it is cheap, it is repeated only for a named cause."""

        async def send(omitted: Omitted) -> T:
            sent = extras.without(headers, omitted)
            if SSE_HEADER in sent and sent[SSE_HEADER] not in self._encrypts:
                await self._try(key, sent)  # Some stores ignore the header, and store plaintext.
            return await upload(sent)

        return await self._attempt(headers, send, guesses=is_cheap)

    async def trial(self, key: bytes, headers: Mapping[str, str]) -> Omitted:
        """Return what an upload must leave out. Raises the error that the upload would get."""

        async def send(omitted: Omitted) -> None:
            await self._try(key, extras.without(headers, omitted))

        return (await self._attempt(headers, send, guesses=True))[1]

    def is_settled(self, headers: Mapping[str, str]) -> bool:
        """Return whether the store has already accepted or rejected everything that it could lack."""
        used = extras.extras_of(headers, (*self.may_drop, extras.LOCK.name))
        is_waived = extras.LOCK not in used or extras.LOCK.name in self.may_drop
        return is_waived and all(map(self.fallbacks.knows, used))

    async def ignored(self, key: bytes, headers: Mapping[str, str]) -> list[Extra]:
        """Return what the store has accepted in these headers, but does not keep. It reads the first replica with each."""
        sent = extras.extras_of(headers, (extras.LOCK.name,))
        if unknown := [one for one in sent if one not in self._keeps]:
            try:
                found = (await self._client.request("HEAD", self._remote, key)).headers
                for extra in unknown:
                    self._keeps[extra] = await self._is_kept(extra, headers, found, key)
            except OutboundError as error:
                if is_denied(error):  # Without the permission, the acknowledgement must do.
                    self._keeps = dict.fromkeys(unknown, True) | self._keeps
                elif extras.LOCK in unknown:
                    raise
        return [one for one in sent if not self._keeps.get(one, True)]

    async def _is_kept(
        self, extra: Extra, sent: Mapping[str, str], found: Mapping[str, str], key: bytes
    ) -> bool:
        """A HEAD omits tags and locks if the keys may not read them. Only their own calls tell the difference."""
        if extra == extras.TAGS:
            is_shown, call, sign = "x-amz-tagging-count" in found, "tagging", b"<Key>"
        elif extra == extras.LOCK and MODE_HEADER in sent:
            is_shown, call, sign = MODE_HEADER in found, "retention", b"<Mode>"
        elif extra == extras.LOCK:
            is_shown, call, sign = extras.has_lock(found), "legal-hold", b">ON<"
        else:
            return (extras.CLASS_HEADER if extra.value else extras.REDIRECT_HEADER) in found
        try:
            request = self._client.request
            return is_shown or (
                sign in (await request("GET", self._remote, key, query={call: ""})).body
            )
        except OutboundError as error:
            if is_denied(error):
                return True
            if error.status == 404 or is_unsupported(error):
                return False
            raise

    async def _attempt(
        self, headers: Mapping[str, str], send: Callable[[Omitted], Awaitable[T]], *, guesses: bool
    ) -> tuple[T, Omitted]:
        optional = extras.extras_of(headers, self.may_drop)
        try:
            return await self.fallbacks.attempt(optional, send, guesses=guesses)
        except OutboundError as error:
            extras.advise(error, headers, self.may_drop)
            raise

    async def _try(self, key: bytes, headers: Mapping[str, str]) -> None:
        upload_id, confirmed = await self._client.create_upload(self._remote, key, headers)
        with suppress(OutboundError, TimeoutError):
            async with asyncio.timeout(_ABORT_S):
                await self._client.abort_upload(self._remote, key, upload_id)
        if SSE_HEADER in confirmed and SSE_HEADER in headers:
            self._encrypts.add(headers[SSE_HEADER])
        elif SSE_HEADER in headers and headers[SSE_HEADER] not in self._encrypts:
            cause = "the destination does not confirm server-side encryption, so the object was not sent"
            raise OutboundError(cause, retryable=False, status=501)
