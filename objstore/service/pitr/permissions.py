"""Authorization of a restore: each change is evaluated as the S3 request that the requester would have to send."""

from __future__ import annotations

from urllib.parse import urlencode

from msgspec.structs import replace

from objstore.model.errors import AccessDenied
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.s3.authorization.access import Refusal, about, with_current
from objstore.s3.authorization.auth_context import AuthorizationContext, FactAway, actions_of
from objstore.s3.objects.encryption import condition_headers
from objstore.s3.request import RawRequest
from objstore.s3.routing.operations import OPERATIONS_BY_NAME
from objstore.s3.routing.target import parse_target
from objstore.service.access.identities import Identities
from objstore.service.access.permits import Permits
from objstore.service.object_data.encryption import DataKeys
from objstore.service.pitr.history import Listed
from objstore.service.pitr.records import Requester
from objstore.service.ports import Call
from objstore.service.snapshots.registry import view_of
from objstore.service.writes.attributes import attribute_headers

__all__ = ["RestorePermissions"]


class RestorePermissions:
    """The present permissions of a requester. A failed check raises `AccessDenied`."""

    def __init__(
        self,
        identities: Identities,
        keys: DataKeys,
        requester: Requester,
        bucket: BucketRecord,
        now: Instant,
    ) -> None:
        """Raises the S3 error of a key that was deleted or a session that has ended."""
        key, token = requester.access_key, requester.session_token
        self.caller = identities.session_of(key, token, now) if token else identities.caller_of(key)
        self._keys = keys
        self._requester = requester
        self._bucket = bucket
        self._now = now

    def to_list(self, prefix: bytes, snapshot: int) -> None:
        context = self._context("ListObjectVersions", None, query={"prefix": prefix})
        self._require(replace(context, bucket=view_of(self._bucket, snapshot)))

    def to_delete(self, current: ObjectVersion) -> Call:
        """Return the call with which the write path accepts the deletion."""
        return self._call(about(self._context("DeleteObject", current.key), self._bucket, current))

    async def to_restore(
        self,
        key: ObjectKey,
        listed: Listed,
        source: ObjectVersion,
        current: ObjectVersion | None,
    ) -> Call:
        """Authorize reading a version and writing an object with its attributes. Return the call for the write path."""
        bucket = self._bucket
        view = view_of(bucket, listed.snapshot)
        read = replace(self._context("GetObject", key), bucket=view, version_id=listed.version_id)
        read = with_current(about(read, view, source), current)
        self._require(read)
        if current is not None and listed.address[1] != listed.version_id:
            # As in a snapshot, the tags of a retired version can no longer be changed.
            self._require(replace(read, object_tags=current.tags))
        headers = attribute_headers(source, bucket)
        if current is None:
            headers["if-none-match"] = "*"  # The commit has this condition.
        write = self._context("PutObject", key)
        request = replace(write.request, headers={**write.request.headers, **headers})
        # A copy keeps the encryption of its source. Only plaintext gets the bucket's default.
        encryption = condition_headers(source.encryption) or await self._keys.condition_headers(
            bucket, None
        )
        return self._call(
            about(replace(write, request=request, encryption=encryption), bucket, current)
        )

    def _call(self, context: AuthorizationContext) -> Call:
        return Call(
            self.caller.identity,
            self._now,
            bucket=self._bucket,
            permission=self._require(context),
            may_write_reserved=True,  # A warehouse's catalog goes back together with its files.
        )

    def _require(self, context: AuthorizationContext) -> Permits:
        try:
            return Permits.decided(context)
        except (AccessDenied, FactAway) as error:
            if isinstance(error, AccessDenied) and error.message:
                raise
            cause = error.__cause__
            actions = cause.action if isinstance(cause, Refusal) else ", ".join(actions_of(context))
            raise AccessDenied(f"The requester needs these permissions: {actions}.") from error

    def _context(
        self, operation: str, key: ObjectKey | None, query: dict[str, bytes] | None = None
    ) -> AuthorizationContext:
        requester, bucket = self._requester, self._bucket
        raw = RawRequest(
            method="GET",
            raw_path=b"/",
            raw_query=urlencode(query or {}).encode(),
            headers=[(b"host", b"localhost"), *requester.headers],
            scheme=requester.scheme,
            tls_version=requester.tls_version,
        )
        return AuthorizationContext(
            self.caller,
            OPERATIONS_BY_NAME[operation],
            bucket,
            key,
            replace(parse_target(raw), bucket=bucket.name),
            self._now,
            peer=requester.peer,
            request_tags=(),
            location="",
        )
