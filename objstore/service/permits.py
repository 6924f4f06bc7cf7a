"""Per-request authorization: of the request's target, and of any other resource that it touches while it is served.

Rules are evaluated synchronously. If one needs the object's tags or ACL, or a request document that has not been read yet, the
rules are evaluated again once that is available.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, Final, cast

from msgspec.structs import replace

from objstore.model.encryption import Encryption
from objstore.model.errors import AccessDenied, InvariantError, NoSuchKey
from objstore.model.names import ObjectKey, UploadId, VersionId
from objstore.model.objects import BucketRecord, ObjectVersion, Tags
from objstore.policy.author import Author, author_of
from objstore.s3.access import about, authorise, is_unrestricted, may_read_tags, require
from objstore.s3.acl import takes_acls
from objstore.s3.auth_context import AuthorizationContext, Fact, FactAway, action_of
from objstore.s3.decode.address import key_of, upload_of
from objstore.s3.encryption import method_headers
from objstore.s3.operations import OPERATIONS_BY_NAME
from objstore.s3.rules import judge

__all__ = ["FindUpload", "FindVersion", "Permits"]

_READS: Final = ("GetObject", "HeadObject")
_CONTINUE_UPLOAD: Final = frozenset({"UploadPart", "UploadPartCopy", "CompleteMultipartUpload"})

FindVersion = Callable[[BucketRecord, ObjectKey, str | None], Awaitable[ObjectVersion | None]]
"""From bucket, key and version to what is there."""
FindUpload = Callable[[BucketRecord, ObjectKey, UploadId], Awaitable[Encryption | None]]
"""Returns the encryption of a multipart upload."""


class Permits:
    """Asks the rules for one request; satisfies `objstore.service.ports.Permission`."""

    __slots__ = (
        "_asked",
        "_find_upload",
        "_find_version",
        "_on_object",
        "_read",
        "_waits_for_document",
    )

    def __init__(
        self,
        asked: AuthorizationContext,
        find_version: FindVersion,
        find_upload: FindUpload | None = None,
    ) -> None:
        self._find_upload = find_upload
        if find_upload is not None and asked.operation.name in _CONTINUE_UPLOAD:
            asked = replace(asked, upload_headers=None)
        self._asked = asked
        self._find_version = find_version
        self._read = asked
        """What is read last: the target, or the source of a copy."""
        self._waits_for_document = False
        self._on_object: (
            tuple[Callable[[AuthorizationContext], None], AuthorizationContext] | None
        ) = None
        """The last question about `_read`, if its answer depended on the object's tags, ACL or owner."""

    async def to_begin(self) -> None:
        """Judge the request before its body is read. Raises what the first rule has against it."""
        try:
            judge(self._asked)
        except (AccessDenied, FactAway) as refusal:
            try:
                await self._ask_again(judge, self._asked, refusal)
            except FactAway:
                self._waits_for_document = True

    async def to_go_on(self, typed: Any) -> None:
        """Judge what only the document says."""
        tags: Tags = getattr(typed, "tags", ())
        location = getattr(typed, "location_constraint", None) or ""
        lock = getattr(typed, "lock", None)
        asked = self._asked = replace(
            self._asked, request_tags=tags, location=location, request_lock=lock
        )
        if self._waits_for_document:
            await self._ask(judge, asked)
        if tags:
            for further in asked.operation.further:
                if further.is_in_document:
                    await self.to_perform(further.action.lower())

    async def to_perform(self, action: str) -> None:
        """Authorize one lower-case action on the request's target."""
        await self._ask(partial(require, action=action), self._asked)

    async def to_touch(self, key: ObjectKey, version_id: str | None, etag: str | None) -> None:
        """See `Permission`."""
        asked = replace(self._asked, key=key, version_id=version_id, entry_etag=etag)
        await self._ask(authorise, asked)

    async def to_run(
        self, operation: str, key: ObjectKey, version_id: str | None, headers: Mapping[str, str]
    ) -> Permits:
        """See `Permission`."""
        request = self._asked.request
        shared = {n: v for n, v in request.headers.items() if not n.startswith("x-amz-")}
        asked = replace(
            self._asked,
            operation=OPERATIONS_BY_NAME[operation],
            key=key,
            version_id=version_id,
            request=replace(request, key=key, headers={**headers, **shared}),
        )
        permits = Permits(asked, self._find_version)
        await permits._ask(judge, asked)
        return permits

    async def to_copy(
        self, bucket: BucketRecord, key: ObjectKey, version_id: VersionId | None
    ) -> None:
        """See `Permission`."""
        of_source = self._asked.operation.of_source
        if of_source is None:
            raise InvariantError("an operation copies that names no permission for it")
        action = action_of(of_source, has_version=version_id is not None)
        self._read = replace(self._asked, bucket=bucket, key=key, version_id=version_id)
        self._on_object = None
        await self._ask(partial(require, action=action), self._read)

    def to_use(self, version: ObjectVersion | None) -> None:
        """See `Permission`."""
        if self._on_object is not None:
            self._ask_about(version, *self._on_object)

    def may_read_tags(self, version: ObjectVersion) -> bool:
        """See `Permission`."""
        return may_read_tags(self._read, cast("BucketRecord", self._read.bucket), version)

    def may_on_listed(self, action: str, version: ObjectVersion, *, is_named: bool) -> bool:
        """See `Permission`."""
        read = replace(
            self._asked,
            operation=OPERATIONS_BY_NAME["GetObject"],
            key=version.key,
            version_id=version.version_id if is_named else None,
        )
        try:
            require(about(read, cast("BucketRecord", read.bucket), version), action)
        except (AccessDenied, FactAway):
            return False
        return True

    async def to_copy_tags(self, source: ObjectVersion) -> None:
        """See `Permission`."""
        if not self.may_read_tags(source):
            raise AccessDenied
        await self.to_perform("s3:putobjecttagging")

    def as_writer(self, bucket: BucketRecord, key: bytes) -> Author | None:
        """See `Permission`. The request's own `x-amz-` headers do not describe that object."""
        request, put = self._asked.request, OPERATIONS_BY_NAME["PutObject"]
        headers = {n: v for n, v in request.headers.items() if not n.startswith(("x-amz-", "if-"))}
        request = replace(request, headers=headers)
        write = replace(self._asked, operation=put, bucket=bucket, key=key, request=request)
        try:
            require(about(write, bucket, None), "s3:putobject")
        except (AccessDenied, FactAway):
            return None
        return author_of(write.caller)

    def to_change_policy(self, bucket: BucketRecord) -> None:
        """See `Permission`."""
        require(replace(self._asked, bucket=bucket), "s3:putbucketpolicy")

    def may_know_what_is_missing(self) -> bool:
        """Tell whether the caller may list the names among which one was not found (s3 rule 6.3.11)."""
        read = self._read
        if read.key is None or read.bucket is None or is_unrestricted(read.caller, read.bucket):
            return True
        listing = replace(
            read, key=None, version_id=None, prefix=read.key.decode("utf-8", "replace")
        )
        try:
            require(listing, "s3:listbucket")
        except (AccessDenied, FactAway):
            return False
        return True

    async def _ask(
        self, rule: Callable[[AuthorizationContext], None], asked: AuthorizationContext
    ) -> None:
        try:
            rule(asked)
        except (AccessDenied, FactAway) as refusal:
            await self._ask_again(rule, asked, refusal)

    async def _ask_again(
        self,
        rule: Callable[[AuthorizationContext], None],
        asked: AuthorizationContext,
        refusal: AccessDenied | FactAway,
    ) -> None:
        """Fetch the upload or the object and evaluate the rule again. Raises `refusal` if neither could change the result."""
        if asked.bucket is None or asked.key is None:
            raise refusal
        if isinstance(refusal, FactAway) and refusal.fact is Fact.UPLOAD:
            await self._ask(rule, await self._with_upload(asked))
            return
        is_lister = _is_refused_read(refusal, asked) and self.may_know_what_is_missing()
        if not (is_lister or _may_change(refusal, asked.bucket)):
            raise refusal
        found = await self._find_version(asked.bucket, ObjectKey(asked.key), asked.version_id)
        asked = await self._with_upload(asked)  # The second evaluation cannot wait for it.
        self._on_object = rule, asked
        self._ask_about(found, rule, asked)

    async def _with_upload(self, asked: AuthorizationContext) -> AuthorizationContext:
        """Add the encryption of the upload that the request continues, because parts carry no encryption headers."""
        if asked.upload_headers is not None or self._find_upload is None:
            return asked
        if self._asked.upload_headers is None:
            bucket, request = cast("BucketRecord", self._asked.bucket), self._asked.request
            encryption = await self._find_upload(bucket, key_of(request), upload_of(request))
            self._asked = replace(self._asked, upload_headers=method_headers(encryption))
        return replace(asked, upload_headers=self._asked.upload_headers)

    def _ask_about(
        self,
        version: ObjectVersion | None,
        rule: Callable[[AuthorizationContext], None],
        asked: AuthorizationContext,
    ) -> None:
        """Ask with the object's tags, ACL and owner. A caller who may list the bucket learns that the key is missing."""
        asked = about(asked, cast("BucketRecord", asked.bucket), version)
        try:
            rule(asked)
        except AccessDenied as refusal:
            is_told = version is None and _is_refused_read(refusal, asked)
            if not (is_told and self.may_know_what_is_missing()):
                raise
            raise NoSuchKey(key=(asked.key or b"").decode("utf-8", "replace")) from refusal


def _is_refused_read(refusal: AccessDenied | FactAway, asked: AuthorizationContext) -> bool:
    """Tell whether nothing but a missing right keeps somebody from reading what may not be there.

    Who may list the names learns that it is not (s3 rule 6.3.11). What other rules refuse stays refused.
    """
    if not isinstance(refusal, AccessDenied) or asked.operation.name not in _READS:
        return False
    expected = asked.request.headers.get("x-amz-expected-bucket-owner")
    if asked.bucket is None or expected not in (None, asked.bucket.owner_account):
        return False
    try:
        authorise(asked)
    except AccessDenied:
        return True
    except FactAway:
        return False
    return False


def _may_change(refusal: AccessDenied | FactAway, bucket: BucketRecord) -> bool:
    """Tell whether a look at the object may turn an answer."""
    if isinstance(refusal, FactAway):
        return refusal.fact in {Fact.OBJECT_TAGS, Fact.OBJECT_OWNER}
    return takes_acls(bucket)
