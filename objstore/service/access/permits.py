"""Per-request authorization: of the request's target, and of any other resource that it touches while it is served.

Rules are evaluated synchronously. If one needs the object's tags or ACL, the encryption of a write, or a request document that
has not been read yet, the rules are evaluated again once that is available.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, Final, cast

from msgspec.structs import replace

from objstore.model.encryption import EncryptionMode, EncryptionRequest
from objstore.model.errors import AccessDenied, InvariantError, NoSuchKey
from objstore.model.names import BucketId, ObjectKey, VersionId
from objstore.model.objects import BucketRecord, ObjectVersion, Tags
from objstore.policy.author import Author, author_of
from objstore.s3.authorization.access import (
    Refusal,
    about,
    authorise,
    is_unrestricted,
    may_read_tags,
    require,
    require_implied,
    tests_object_tags,
    with_current,
)
from objstore.s3.authorization.acl import takes_acls
from objstore.s3.authorization.auth_context import AuthorizationContext, Fact, FactAway, action_of
from objstore.s3.authorization.rules import judge
from objstore.s3.inputs import UpdateObjectEncryptionInput
from objstore.s3.objects.encryption import condition_headers
from objstore.s3.objects.rename import parse_rename
from objstore.s3.request import S3Request
from objstore.s3.routing.operations import OPERATIONS_BY_NAME
from objstore.service.ports import ImpliedRequest, Permission
from objstore.service.writes.attributes import attribute_headers

__all__ = ["FindEncryption", "FindVersion", "Permits", "Refresh"]

_READS: Final = ("GetObject", "HeadObject")
_CONNECTION_HEADERS: Final = ("user-agent", "referer", "x-amz-content-sha256")
"""The headers that conditions read and that describe the HTTP request, not the object or the change."""
_PAYER: Final = "x-amz-request-payer"

FindVersion = Callable[[BucketRecord, ObjectKey, str | None], Awaitable[ObjectVersion | None]]
"""From bucket, key and version to what is there."""
FindEncryption = Callable[[AuthorizationContext], Awaitable[Mapping[str, str]]]
"""Returns the value of `AuthorizationContext.encryption` for a request."""
Refresh = Callable[[AuthorizationContext], Awaitable[AuthorizationContext]]
"""Returns a context with the current caller, bucket record and time."""


class Permits:
    """Asks the rules for one request; satisfies `objstore.service.ports.Permission`."""

    __slots__ = (
        "_asked",
        "_find_encryption",
        "_find_version",
        "_is_granted",
        "_on_object",
        "_read",
        "_refresh",
        "_waits_for_document",
    )

    def __init__(
        self,
        asked: AuthorizationContext,
        find_version: FindVersion,
        find_encryption: FindEncryption | None = None,
        refresh: Refresh | None = None,
    ) -> None:
        self._refresh = refresh
        self._find_encryption = find_encryption
        self._is_granted = False
        self._asked = asked
        self._find_version = find_version
        self._read = asked
        """What is read last: the target, or the source of a copy."""
        self._waits_for_document = False
        self._on_object: (
            tuple[Callable[[AuthorizationContext], None], AuthorizationContext] | None
        ) = None
        """The last question about `_read`, if its answer depended on the object's tags, ACL or owner."""

    @property
    def context(self) -> AuthorizationContext:
        return self._asked

    @staticmethod
    def decided(asked: AuthorizationContext) -> Permits:
        """Authorize a request whose context already has every fact."""
        judge(asked)
        permits = Permits(asked, _no_lookup)
        permits._is_granted = True
        return permits

    async def refresh(self) -> None:
        """Base all further checks on the current keys and policies."""
        if self._refresh is not None:
            self._asked = self._read = await self._refresh(self._asked)
        self._waits_for_document, self._on_object = False, None

    async def renew(self, request: S3Request | None = None) -> None:
        self._asked = replace(self._asked, request=request or self._asked.request)
        await self.refresh()
        await self.to_begin()

    async def to_begin(self) -> None:
        """Judge the request before its body is read. Raises what the first rule has against it."""
        if self._asked.bucket is not None and self._asked.bucket.snapshot:
            self._asked = self._read = await self._with_current(self._asked)
        try:
            judge(self._asked)
        except (AccessDenied, FactAway) as refusal:
            try:
                await self._ask_again(judge, self._asked, refusal)
            except FactAway:
                self._waits_for_document = True
            except AccessDenied as denial:
                if not await self._is_allowed_otherwise(denial):
                    raise
        self._is_granted = not self._waits_for_document

    async def _is_allowed_otherwise(self, denial: AccessDenied) -> bool:
        """Try MinIO's permission for a bucket's location, or for the current version's ID. An explicit Deny is final."""
        asked, cause = self._asked, denial.__cause__
        row, bucket = asked.operation, asked.bucket
        is_implicit = isinstance(cause, Refusal) and cause.decision.statement is None
        if not (row.accepts_minio_permission and is_implicit and bucket):
            return False
        if asked.key is None and not asked.caller.identity.is_anonymous:
            other = about(replace(asked, key=b""), bucket, None)
        elif asked.key is not None and asked.version_id is not None:
            current = await self._find_version(bucket, ObjectKey(asked.key), None)
            if current is None or current.version_id != asked.version_id:
                return False
            other = replace(asked, operation=replace(row, version_action=row.action))
        else:
            return False
        self._on_object = None
        try:
            await self._ask(judge, other)
        except (AccessDenied, FactAway):
            return False
        return True

    async def to_go_on(self, typed: Any) -> None:
        """Judge what only the document says."""
        tags: Tags = getattr(typed, "tags", ())
        location = getattr(typed, "location_constraint", None) or ""
        lock = getattr(typed, "lock", None)
        asked = self._asked = replace(
            self._asked, request_tags=tags, location=location, request_lock=lock
        )
        if type(typed) is UpdateObjectEncryptionInput:
            requested = EncryptionRequest(EncryptionMode.KMS, typed.key_id)
            asked = self._asked = replace(asked, encryption=condition_headers(requested))
        if self._waits_for_document:
            await self._ask(judge, asked)
            self._is_granted = True
        if tags:
            for further in asked.operation.further:
                if further.is_in_document:
                    await self.to_perform(further.action.lower())

    async def to_perform(self, action: str) -> None:
        """Authorize one lower-case action on the request's target."""
        await self._ask(partial(require, action=action), self._asked)

    async def to_touch(self, key: ObjectKey, version_id: str | None, etag: str | None) -> Permits:
        asked = replace(self._asked, key=key, version_id=version_id, entry_etag=etag)
        return await self._for(asked).granted_by(authorise)

    async def to_run(
        self, operation: str, key: ObjectKey, version_id: str | None, headers: Mapping[str, str]
    ) -> Permits:
        """A condition header of the batch says nothing about an entry, so no policy sees it."""
        own = {name: value for name, value in headers.items() if name not in _CONNECTION_HEADERS}
        return await self._for(self._as(operation, key, version_id, own)).granted_by(judge)

    def to_commit(self, actions: tuple[str, ...], bucket_id: BucketId, key: ObjectKey) -> None:
        asked, bucket = self._asked, self._asked.bucket
        is_target = asked.key == key and bucket is not None and bucket.bucket_id == bucket_id
        if not (self._is_granted and is_target and asked.operation.action in actions):
            raise InvariantError("a command is not covered by the authorization of its request")

    async def to_imply(self, request: ImpliedRequest) -> None:
        await self._require_implied(request)

    async def may_imply(self, request: ImpliedRequest) -> bool:
        try:
            await self._require_implied(request)
        except AccessDenied:
            return False
        return True

    async def _require_implied(self, request: ImpliedRequest) -> None:
        implied = self._asked
        if is_unrestricted(implied.caller, implied.bucket):
            return
        if request.operation:
            implied = self._as(request.operation, implied.key, request.version_id, {})
            implied = replace(implied, request_tags=request.tags)
        implied = replace(implied, request_lock=request.lock)
        await self._for(implied).granted_by(partial(require_implied, needs=request.needs))

    async def to_copy(
        self, bucket: BucketRecord, key: ObjectKey, version_id: VersionId | None
    ) -> None:
        of_source = self._asked.operation.of_source
        if of_source is None:
            raise InvariantError("an operation copies that names no permission for it")
        action = action_of(of_source, has_version=version_id is not None)
        target = await self._with_encryption(self._asked)  # `may_read_tags` cannot wait for it.
        source = replace(target, bucket=bucket, key=key, version_id=version_id)
        self._read = await self._with_current(source)
        self._on_object = None
        await self._ask(partial(require, action=action), self._read)

    def to_use(self, version: ObjectVersion | None) -> None:
        if self._on_object is not None:
            self._ask_about(version, *self._on_object)

    def may_read_tags(self, version: ObjectVersion) -> bool:
        return may_read_tags(self._read, cast("BucketRecord", self._read.bucket), version)

    async def for_listed(self, key: ObjectKey) -> Permits:
        return self._for(await self._with_current(replace(self._asked, key=key)))

    def may_on_listed(self, action: str, version: ObjectVersion, *, is_named: bool) -> bool:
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
        if not self.may_read_tags(source):
            raise AccessDenied
        await self.to_perform("s3:putobjecttagging")

    async def to_write_like(self, source: ObjectVersion, reading: Permission) -> None:
        if source.tags and not reading.may_read_tags(source):
            raise AccessDenied
        asked = self._asked
        sent = asked.request.headers
        headers = {name: sent[name] for name in ("if-match", "if-none-match") if name in sent}
        headers |= attribute_headers(source, cast("BucketRecord", asked.bucket))
        write = self._as("PutObject", asked.key, None, headers)
        write = replace(write, encryption=condition_headers(source.encryption))
        await self._for(write).granted_by(judge)

    async def as_writer(self, bucket: BucketRecord, key: bytes) -> Author | None:
        write = about(replace(self._as("PutObject", key, None, {}), bucket=bucket), bucket, None)
        try:
            await self._for(write).to_perform("s3:putobject")
        except (AccessDenied, FactAway):
            return None
        return author_of(write.caller)

    def to_change_policy(self, bucket: BucketRecord) -> None:
        require(replace(self._asked, bucket=bucket), "s3:putbucketpolicy")

    def listing_denial(self) -> AccessDenied | FactAway | None:
        """Return why the caller may not list the bucket, and so may not learn that a key is missing (s3 rule 6.3.11)."""
        read = self._read
        if read.key is None or read.bucket is None or is_unrestricted(read.caller, read.bucket):
            return None
        listing = replace(
            read, key=None, version_id=None, prefix=read.key.decode("utf-8", "replace")
        )
        try:
            require(listing, "s3:listbucket")
        except (AccessDenied, FactAway) as denial:
            return denial
        return None

    def _as(
        self, operation: str, key: bytes | None, version_id: str | None, headers: Mapping[str, str]
    ) -> AuthorizationContext:
        """Return the context of another request of the same caller on the same connection."""
        asked, sent = self._asked, self._asked.request.headers
        shared = {name: sent[name] for name in (*_CONNECTION_HEADERS, _PAYER) if name in sent}
        request = replace(asked.request, key=cast("ObjectKey", key), headers={**headers, **shared})
        return replace(
            asked,
            operation=OPERATIONS_BY_NAME[operation],
            key=key,
            version_id=version_id,
            request=request,
            request_lock=None,
            encryption=None,
        )

    def _for(self, asked: AuthorizationContext) -> Permits:
        return Permits(asked, self._find_version, self._find_encryption)

    async def granted_by(self, rule: Callable[[AuthorizationContext], None]) -> Permits:
        """Authorize a request that has no document by one rule, and return these permits."""
        await self._ask(rule, self._asked)
        self._is_granted = True
        return self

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
        """Fetch the encryption or the object and evaluate the rule again. Raises `refusal` if neither could change the result."""
        if asked.bucket is None or asked.key is None:
            raise refusal
        if isinstance(refusal, FactAway) and refusal.fact is Fact.ENCRYPTION:
            await self._ask(rule, await self._with_encryption(asked))
            return
        is_lister = _is_refused_read(refusal, asked) and not self.listing_denial()
        if not (is_lister or _may_change(refusal, asked.bucket)):
            raise refusal
        found = await self._find_version(asked.bucket, ObjectKey(asked.key), asked.version_id)
        asked = await self._with_encryption(asked)  # The second evaluation cannot wait for it.
        asked = await self._with_current(asked, is_needed=True)
        self._on_object = rule, asked
        self._ask_about(found, rule, asked)

    async def _with_current(
        self, asked: AuthorizationContext, *, is_needed: bool = False
    ) -> AuthorizationContext:
        """In a read of a snapshot, look up the key's current version if a policy may depend on its tags."""
        bucket, is_known = asked.bucket, asked.is_deleted or asked.current_tags is not None
        if bucket is None or not bucket.snapshot or asked.key is None or is_known:
            return asked
        if not (is_needed or tests_object_tags(asked)):
            return asked
        live = replace(bucket, snapshot=0)
        return with_current(asked, await self._find_version(live, ObjectKey(asked.key), None))

    async def _with_encryption(self, asked: AuthorizationContext) -> AuthorizationContext:
        """Add the encryption that the request's own target will get. Only writes have one."""
        own = self._asked
        if asked.encryption is not None or own.operation.action != "s3:PutObject":
            return asked
        if own.encryption is None:
            found = await self._encryption_of(own)
            self._asked = replace(self._asked, encryption=found)
        return replace(asked, encryption=self._asked.encryption)

    async def _encryption_of(self, write: AuthorizationContext) -> Mapping[str, str]:
        """A rename keeps the encryption of its source. For a retry, that object is at the destination."""
        if write.operation.name == "RenameObject" and write.bucket and write.key:
            rename = parse_rename(write.bucket.name, ObjectKey(write.key), write.request.headers)
            for key in (rename.source, rename.key):
                found = await self._find_version(write.bucket, key, None)
                if found is not None and not found.is_delete_marker:
                    return condition_headers(found.encryption)
        return {} if self._find_encryption is None else await self._find_encryption(write)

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
            if not is_told or self.listing_denial():
                raise
            raise NoSuchKey(key=(asked.key or b"").decode("utf-8", "replace")) from refusal


async def _no_lookup(*_: object) -> ObjectVersion | None:
    raise InvariantError("the context of a decided request lacks its object")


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
        return refusal.fact in {Fact.OBJECT_TAGS, Fact.OBJECT_OWNER, Fact.OBJECT_VERSION}
    return takes_acls(bucket)
