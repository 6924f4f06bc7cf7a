"""Bucket and object ACL operations (s3 rule 4.18)."""

from __future__ import annotations

from objstore.metadata.catalog import Catalog
from objstore.model.names import CanonicalId, ObjectKey, VersionId, is_version_id
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.s3.authorization.acl import (
    WITHOUT_OWNER,
    for_others,
    judge_list,
    kept_acl,
    owner_of,
    takes_acls,
)
from objstore.s3.inputs import AclInput, BucketInput, ObjectInput
from objstore.s3.outputs import AclOutput, EmptyOutput
from objstore.service.objects.attribute_updates import AttributeUpdater
from objstore.service.objects.tagging import visible_for_tags
from objstore.service.ports import Call
from objstore.service.registry import BucketRegistry
from objstore.service.versions import shown_id, visible

__all__ = ["AclService"]


class AclService:
    """The handlers of GetBucketAcl, PutBucketAcl, GetObjectAcl and PutObjectAcl."""

    def __init__(
        self, registry: BucketRegistry, catalog: Catalog, updater: AttributeUpdater
    ) -> None:
        self._registry = registry
        self._catalog = catalog
        self._updater = updater

    async def get_bucket_acl(self, call: Call, _: BucketInput) -> AclOutput:
        """If ACLs are disabled, only the owner is listed."""
        acl = call.bucket.acl if takes_acls(call.bucket) else ""
        return AclOutput(call.bucket.owner, acl=acl)

    async def get_object_acl(self, call: Call, request: ObjectInput) -> AclOutput:
        """The owner is the bucket owner or the object's writer.

        A current delete marker gives `NoSuchKey` here, but 405 in `put_object_acl` (s3 rule 4.15.8).
        """
        state = await self._catalog.find(call.bucket, request.key, request.version_id)
        call.permission.to_use(state.version)
        version = visible(state, request.key, request.version_id, method="GET", now=call.now)
        acl = version.acl if takes_acls(call.bucket) else ""
        owner = owner_of(call.bucket, version)
        return AclOutput(owner, shown_id(state.versioning, version.version_id), acl)

    async def put_bucket_acl(self, call: Call, request: AclInput) -> EmptyOutput:
        """Raises `AccessControlListNotSupported` if the bucket does not accept the ACL."""
        acl = _wanted(call.bucket, call.bucket.owner, request)
        if acl != call.bucket.acl:
            await self._registry.update(call.bucket, acl=acl)
        return EmptyOutput()

    async def put_object_acl(self, call: Call, request: AclInput) -> EmptyOutput:
        key = request.key or ObjectKey(b"")
        state = await self._catalog.find(call.bucket, key, request.version_id)
        call.permission.to_use(state.version)
        version = visible_for_tags(state, key, request.version_id, method="PUT", now=call.now)
        acl = _wanted(call.bucket, owner_of(call.bucket, version), request)
        if acl == version.acl:
            return EmptyOutput(shown_id(state.versioning, version.version_id))
        return EmptyOutput(await self._updater.update(call, version, request.version_id, acl=acl))

    async def find_version(
        self, bucket: BucketRecord, key: ObjectKey, version_id: str | None
    ) -> ObjectVersion | None:
        """Return the version that a request addresses, or None if there is none. Authorization needs its tags and ACL."""
        if version_id is not None and not is_version_id(version_id):
            return None
        named = None if version_id is None else VersionId(version_id)
        return (await self._catalog.find(bucket, key, named, with_data=False)).version


def _wanted(bucket: BucketRecord, owner: CanonicalId, request: AclInput) -> str:
    """Return the requested ACL in its stored form. Raises `AccessControlListNotSupported` if the bucket does not accept it."""
    if request.grants is None:
        if request.for_owner and owner != bucket.owner:
            return f"{request.for_owner}={bucket.owner}"
        return for_others(request.acl, owner)
    names_owner = (owner, "FULL_CONTROL") in request.grants
    acl = kept_acl(grant for grant in request.grants if not (names_owner and grant[0] == owner))
    if acl or not names_owner:
        judge_list(acl, bucket)
    return acl if names_owner else f"{WITHOUT_OWNER}{acl}"
