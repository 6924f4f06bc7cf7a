"""Changes to the attributes of an existing object version."""

from __future__ import annotations

from objstore.cluster.feature_level import FeatureGate
from objstore.metadata.state_machine.commands import Command, SetTags, UpdateAttributes, Written
from objstore.model.errors import InvariantError
from objstore.model.names import VersionId
from objstore.model.objects import ObjectVersion, Tags
from objstore.service.ports import Call, Ids
from objstore.service.versions import shown_id
from objstore.service.writes.path import WritePath

__all__ = ["AttributeUpdater"]


class AttributeUpdater:
    """Submits `UpdateAttributes`, or `SetTags` below its feature level: tags and ACLs must not end the rollback window."""

    def __init__(self, writes: WritePath, ids: Ids, gate: FeatureGate) -> None:
        self._writes = writes
        self._ids = ids
        self._gate = gate

    async def update(
        self,
        call: Call,
        found: ObjectVersion,
        version_id: VersionId | None,
        *,
        tags: Tags | None = None,
        acl: str | None = None,
    ) -> VersionId | None:
        """Replace the tags or the ACL of a version (None = current), and return the version ID for the response.

        `found` is that version as the caller looked it up.
        """
        update = UpdateAttributes(
            op_id=self._ids.op(),
            at=call.now,
            bucket_id=call.bucket.bucket_id,
            key=found.key,
            version_id=version_id,
            tags=tags,
            acl=acl,
            actor=call.actor(),
        )
        command: Command = update
        if not await self._gate.is_enabled(update):
            command = SetTags(
                op_id=update.op_id,
                at=update.at,
                bucket_id=update.bucket_id,
                key=update.key,
                version_id=version_id,
                tags=found.tags if tags is None else tags,
                acl=acl,
            )
        result = await self._writes.commit(call, command)
        if not isinstance(result, Written):
            raise InvariantError("an attribute update returned an unexpected result")
        return shown_id(result.versioning, result.version_id)
