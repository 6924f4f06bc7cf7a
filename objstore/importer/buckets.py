"""Creation of destination buckets, and the import of bucket configurations."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from functools import partial
from typing import Final

from objstore.importer.journal import Journal
from objstore.importer.remote import UNSUPPORTED, RemoteBucket
from objstore.importer.report import Report
from objstore.importer.retry import Retry, is_outage
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import content_md5
from objstore.s3.xml import document, tag

__all__ = ["AFTER_OBJECTS", "BEFORE_OBJECTS", "BucketSetup", "inspect_bucket"]

BEFORE_OBJECTS: Final = ("encryption",)
AFTER_OBJECTS: Final = (
    *("object-lock", "lifecycle", "ownershipControls", "publicAccessBlock", "policy"),
    *("cors", "tagging", "website", "notification", "replication", "logging"),
)
"""Default retention would also lock older versions, and lifecycle rules would act on incomplete histories."""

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
}
"""Text that shows that a response is such a configuration, and not an empty one."""
_MANUAL: Final = ("notification", "replication", "logging")
"""These name targets of the source's environment."""
_DEFAULTS: Final = ("encryption", "ownershipControls", "publicAccessBlock")
"""A new bucket can already have these."""
_LOCK_ENABLED: Final = document("ObjectLockConfiguration", tag("ObjectLockEnabled", "Enabled"))


async def inspect_bucket(bucket: RemoteBucket, retry: Retry) -> None:
    """Read whether a bucket has versioning and object lock. Either stays unknown if access is denied."""
    versioning = await retry(partial(_read, bucket, "versioning"))
    states = [
        state for state in ("Enabled", "Suspended") if f">{state}<".encode() in (versioning or b"")
    ]
    bucket.versioning = None if versioning is None else "".join(states)
    lock = await retry(partial(_read, bucket, "object-lock"))
    bucket.is_locked = lock is None or b">Enabled</ObjectLockEnabled>" in lock


async def _read(bucket: RemoteBucket, name: str) -> bytes | None:
    """Return a configuration, which is empty if there is none, or None if access is denied."""
    try:
        response = await bucket.client.request("GET", bucket.name, query={name: ""})
    except OutboundError as error:
        if error.code == "AccessDenied":
            return None
        is_absent = error.status == 404 and error.code != "NoSuchBucket"
        if is_absent or (
            error.status in UNSUPPORTED and not is_outage(error) and not error.retryable
        ):
            return b""
        raise
    return response.body


@dataclass(slots=True)
class BucketSetup:
    """Configures one destination bucket. A configuration that was changed at the destination is kept."""

    source: RemoteBucket | None
    destination: RemoteBucket
    journal: Journal
    report: Report
    retry: Retry
    overwrite: bool

    async def create(self) -> None:
        self.journal.forget_bucket(self.destination.name)
        self.journal.set_note(self._note("created"), "yes")
        await self._send("PUT", "", b"")
        self.destination.versioning, self.destination.is_locked = "", False

    async def prepare(self) -> None:
        """Enable versioning and object lock, without which the source's versions cannot be stored."""
        source, destination = self.source, self.destination
        if source is None:
            return
        wanted = source.versioning or (
            "Enabled" if self.journal.has_version_ids(destination.name) else ""
        )
        is_own = self.journal.note(self._note("versioning")) == destination.versioning
        if wanted not in ("", destination.versioning) and (is_own or not destination.versioning):
            await self._send(
                "PUT", "versioning", document("VersioningConfiguration", tag("Status", wanted))
            )
            self.journal.set_note(self._note("versioning"), wanted)
            destination.versioning = wanted
        # `is_locked` is also true if it is unknown, and object lock cannot be disabled again.
        if source.is_locked and not destination.is_locked:
            configuration = await self.retry(partial(_read, source, "object-lock"))
            if configuration:
                await self._send("PUT", "object-lock", _LOCK_ENABLED)
                destination.is_locked = True

    async def copy(self, names: tuple[str, ...]) -> None:
        for name in names if self.source else ():
            try:
                await self._copy(name)
            except OutboundError as error:
                if is_outage(error):
                    raise
                self.report.fail(self.destination.name, b"", f"its {name} configuration: {error}")

    async def _copy(self, name: str) -> None:
        bucket = self.destination.name
        wanted = await self._content(self.source, name)
        if wanted is None or (wanted and name in _MANUAL):
            cause = (
                "the source denies access to it"
                if wanted is None
                else "it names targets; set it up again"
            )
            self.report.warn(bucket, b"", f"its {name} configuration is not imported: {cause}")
            return
        copied, _, written = (self.journal.note(self._note(name)) or "").partition(" ")
        if _digest(wanted) == copied:
            return
        present = await self._content(self.destination, name)
        is_default = not copied and name in _DEFAULTS and self.journal.note(self._note("created"))
        if present != wanted:
            if _digest(present or b"") != written and not (is_default or self.overwrite):
                reason = (
                    f"the destination keeps its own {name} configuration; --overwrite replaces it"
                )
                self.report.warn(bucket, b"", reason)
                return
            body = wanted or (_LOCK_ENABLED if name == "object-lock" else b"")
            await self._send("PUT" if body else "DELETE", name, body)
            present = await self._content(self.destination, name)
        self.journal.set_note(self._note(name), f"{_digest(wanted)} {_digest(present or b'')}")

    async def _content(self, bucket: RemoteBucket | None, name: str) -> bytes | None:
        body = await self.retry(partial(_read, bucket, name)) if bucket else b""
        return body and (body if _CONTENT[name] in body.partition(b"<!--")[0] else b"")

    async def _send(self, method: str, name: str, body: bytes) -> None:
        request = self.destination.client.request
        query = {name: ""} if name else {}
        await self.retry(
            partial(
                request,
                method,
                self.destination.name,
                query=query,
                headers=content_md5(body),
                body=body,
            )
        )

    def _note(self, name: str) -> str:
        return f"bucket/{self.destination.name}/{name}"


def _digest(body: bytes) -> str:
    return hashlib.sha256(body).hexdigest() if body else ""
