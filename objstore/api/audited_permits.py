"""S3 authorization that also reports its decisions to the request record."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from msgspec.structs import replace

from objstore.model.errors import AccessDenied
from objstore.model.names import ObjectKey, VersionId
from objstore.model.objects import BucketRecord
from objstore.observability.audit import Access, RequestRecord
from objstore.policy.decision import Decision
from objstore.s3.authorization.access import Refusal, decision_on
from objstore.s3.authorization.auth_context import AuthorizationContext, FactAway, resource_of
from objstore.s3.operation import Access as AccessKind
from objstore.s3.operation import Operation
from objstore.s3.request import S3Request
from objstore.s3.routing.operations import OPERATIONS_BY_NAME
from objstore.service.access.permits import FindEncryption, FindVersion, Permits, Refresh
from objstore.service.ports import ImpliedRequest

__all__ = ["AuditedPermits", "unauthorized_access"]


class AuditedPermits(Permits):
    """Logs each key of DeleteObjects and MergeVersions, the denied effects of a merge, and the source of a copy."""

    def __init__(
        self,
        asked: AuthorizationContext,
        find_version: FindVersion,
        find_encryption: FindEncryption | None,
        record: RequestRecord,
        refresh: Refresh | None = None,
    ) -> None:
        super().__init__(asked, find_version, find_encryption, refresh)
        self._record = record
        self._is_authorized = False

    async def to_begin(self) -> None:
        await super().to_begin()
        self._is_authorized = not self._waits_for_document

    async def to_go_on(self, typed: object) -> None:
        await super().to_go_on(typed)
        self._is_authorized = True

    async def to_touch(self, key: ObjectKey, version_id: str | None, etag: str | None) -> Permits:
        context = replace(self._asked, key=key, version_id=version_id, entry_etag=etag)
        with self._logged(context, _action(context.operation, version_id)):
            return await super().to_touch(key, version_id, etag)

    async def to_run(
        self, operation: str, key: ObjectKey, version_id: str | None, headers: Mapping[str, str]
    ) -> Permits:
        context = replace(self._asked, key=key, version_id=version_id)
        with self._logged(context, _action(OPERATIONS_BY_NAME[operation], version_id)):
            return await super().to_run(operation, key, version_id, headers)

    async def to_imply(self, request: ImpliedRequest) -> None:
        try:
            await super().to_imply(request)
        except AccessDenied:
            context = replace(self._asked, version_id=request.version_id)
            with self._logged(
                context, _action(OPERATIONS_BY_NAME[request.operation], request.version_id)
            ):
                raise

    def _for(self, asked: AuthorizationContext) -> Permits:
        return AuditedPermits(asked, self._find_version, self._find_encryption, self._record)

    async def to_copy(
        self, bucket: BucketRecord, key: ObjectKey, version_id: VersionId | None
    ) -> None:
        context = replace(self._asked, bucket=bucket, key=key, version_id=version_id)
        with self._logged(context, "s3:GetObjectVersion" if version_id else "s3:GetObject"):
            await super().to_copy(bucket, key, version_id)

    def access(self, error: BaseException | None) -> Access:
        """Describe the request's own target, given the error that the request ended with."""
        context = self._asked
        return _access(
            context,
            _action(context.operation, context.version_id),
            error,
            is_authorized=self._is_authorized,
        )

    @contextmanager
    def _logged(self, context: AuthorizationContext, action: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            self._record.log_resource(
                self._record, _access(context, action, error, is_authorized=False)
            )
            raise
        self._record.log_resource(self._record, _access(context, action, None, is_authorized=True))


def unauthorized_access(request: S3Request | None, operation: Operation | None) -> Access:
    """Describe the target of a request that failed before authorization."""
    if request is None:
        return Access("", "")
    version_id = request.query.get("versionId")
    resource = f"arn:aws:s3:::{request.bucket or '*'}"
    if request.key is not None:
        resource += "/" + request.key.decode("utf-8", "replace")
    action = "" if operation is None else _action(operation, version_id)
    return Access(action, resource, version_id=version_id)


def _action(operation: Operation, version_id: str | None) -> str:
    return (version_id is not None and operation.version_action) or operation.action


def _access(
    context: AuthorizationContext, action: str, error: BaseException | None, *, is_authorized: bool
) -> Access:
    access = Access(
        action, resource_of(context), bucket=context.bucket, version_id=context.version_id
    )
    if isinstance(error, AccessDenied):
        cause = error.__cause__
        if isinstance(cause, Refusal):
            return access._replace(
                is_allowed=False, decision=cause.decision, bucket=cause.asked.bucket
            )
        return access._replace(is_allowed=False)
    if not is_authorized:
        return access
    return access._replace(is_allowed=True, decision=_allowing_decision(context, action))


def _allowing_decision(context: AuthorizationContext, action: str) -> Decision | None:
    """Evaluate the policies again, because authorization has shortcuts that name no statement.

    Return None if more than the request decided, such as the object's ACL or tags.
    """
    if context.operation.access is AccessKind.PUBLIC:
        return None
    try:
        decision = decision_on(context, action.lower())
    except (FactAway, AccessDenied):
        return None
    return decision if decision.is_allowed else None
