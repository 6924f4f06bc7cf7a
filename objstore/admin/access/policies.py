"""Admin API views of stored policies: a bucket's public access, and warnings about unsupported parts."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from objstore.admin.access.public_access import (
    PublicGrant,
    honors_public_object_acls,
    public_grants,
    with_public_read,
    without_grants,
)
from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.cluster.control.store import ControlStore
from objstore.iam.authorization.permission import require
from objstore.iam.bucket_permissions import bucket_permissions, earlier_presets
from objstore.iam.errors import QueryRefusal
from objstore.iam.state.directory import Directory
from objstore.iam.state.principals import PrincipalIds
from objstore.policy.document import BUCKET_ARN
from objstore.s3.authorization.access import policy_of
from objstore.service.buckets.policy_warnings import (
    PolicyWarning,
    PolicyWarnings,
    find_policy_warnings,
)
from objstore.service.registry import BucketRegistry

__all__ = ["BucketAccess", "BucketAccessQuery", "PolicyViews"]


class BucketAccessQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The bucket to describe."""

    bucket: str


class BucketAccess(msgspec.Struct, frozen=True, kw_only=True):
    """A bucket's policy and the public access that is in effect. An empty policy text means no policy."""

    policy: str
    """As `GetBucketPolicy` returns it."""
    unsupported: tuple[str, ...]
    """Parts of the policy that are not enforced."""
    grants: tuple[PublicGrant, ...]
    """Empty for a private bucket."""
    honors_object_acls: bool
    """Individual objects can be public through their own ACLs."""
    private_policy: str
    """The policy without its public grants."""
    public_policy: str
    """The policy with anonymous read access to all objects."""


class BucketPermissions(msgspec.Struct, frozen=True, kw_only=True):
    """The identity policies for "one bucket"."""

    exists: bool
    """Whether the bucket exists."""
    read: str
    write: str
    earlier: list[str]
    """What the console of earlier releases wrote instead."""


class PolicyViews:
    """Read-only: the console makes its changes through S3 and IAM."""

    def __init__(
        self, control: ControlStore, registry: BucketRegistry, directory: Directory
    ) -> None:
        self._control = control
        self._registry = registry
        self._directory = directory

    def operations(self) -> Iterator[Operation]:
        yield Operation(
            method="GET",
            path="bucket-access",
            summary="Get a bucket's policy and public access. Requires s3:GetBucketPolicy.",
            serve=self._bucket_access,
        )
        yield Operation(
            method="GET",
            path="bucket-permissions",
            summary="Get the policies that allow reading, or reading and writing, the objects of one bucket.",
            serve=self._bucket_permissions,
        )
        yield Operation(
            method="GET",
            path="policy-warnings",
            summary="List the policies that the caller can read and that have unsupported parts.",
            serve=self._warnings,
            is_long=True,
        )

    async def _bucket_access(
        self, principal: AdminPrincipal, query: BucketAccessQuery
    ) -> BucketAccess:
        bucket = await principal.bucket_for(self._registry, query.bucket, "GetBucketPolicy")
        principals = PrincipalIds(self._directory)
        text = await principals.shown(bucket.policy.decode(), bucket.policy_ids, bucket.owner)
        policy, grants = policy_of(bucket), public_grants(bucket)
        return BucketAccess(
            policy=text,
            unsupported=() if policy is None else policy.unsupported,
            grants=grants,
            honors_object_acls=honors_public_object_acls(bucket),
            private_policy=without_grants(text, grants),
            public_policy=with_public_read(text, bucket.name),
        )

    async def _bucket_permissions(
        self, _: AdminPrincipal, query: BucketAccessQuery
    ) -> BucketPermissions:
        """It needs no permission: HeadBucket also tells every caller whether a bucket exists."""
        return BucketPermissions(
            exists=await self._registry.find(query.bucket) is not None,
            read=bucket_permissions([query.bucket], may_write=False),
            write=bucket_permissions([query.bucket], may_write=True),
            earlier=earlier_presets(query.bucket),
        )

    async def _warnings(self, principal: AdminPrincipal, _: Nothing) -> PolicyWarnings:
        caller = principal.caller
        is_root = caller.identity.is_root
        account = None if is_root else caller.identity.canonical_id
        found = await find_policy_warnings(self._control, self._registry, account)
        if is_root:
            return PolicyWarnings(found)
        own = [one for one in found if one.account_id == caller.identity.account_id]
        return PolicyWarnings([one for one in own if await self._may_read(principal, one)])

    async def _may_read(self, principal: AdminPrincipal, warning: PolicyWarning) -> bool:
        """Authorize the request that would return the policy's text."""
        if warning.kind == "bucket":
            bucket = await self._registry.find(warning.arn.removeprefix(BUCKET_ARN))
            return bucket is not None and principal.may("s3:GetBucketPolicy", bucket)
        resource = warning.arn.split(":", 5)[5]
        kind, name = resource.partition("/")[0].capitalize(), resource.rpartition("/")[2]
        action, parameters = {
            "managed": ("GetPolicyVersion", {"PolicyArn": warning.arn}),
            "trust": ("GetRole", {"RoleName": name}),
            "inline": (
                f"Get{kind}Policy",
                {f"{kind}Name": name, "PolicyName": warning.policy_name},
            ),
        }[warning.kind]
        try:
            await require(principal.to_iam(parameters), self._directory, f"iam:{action}")
        except QueryRefusal:
            return False
        return True
