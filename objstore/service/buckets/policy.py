"""Bucket policies. A policy is part of the bucket record, so it applies from the next request on."""

from __future__ import annotations

import msgspec

from objstore.iam.state.principals import PrincipalIds
from objstore.model.errors import AccessDenied, NoSuchBucketPolicy
from objstore.s3.authorization.access import policy_of
from objstore.s3.inputs import BucketInput, PutBucketPolicyInput
from objstore.s3.outputs import EmptyOutput, PolicyOutput, PolicyStatusOutput
from objstore.service.ports import Call
from objstore.service.registry import BucketRegistry

__all__ = ["BucketAccessService"]


class BucketAccessService:
    """The operations on a bucket policy."""

    def __init__(self, registry: BucketRegistry, principals: PrincipalIds) -> None:
        self._registry = registry
        self._principals = principals

    async def get_bucket_policy(self, call: Call, _: BucketInput) -> PolicyOutput:
        """Return the policy as submitted, except that deleted users and roles appear as IDs. Raises `NoSuchBucketPolicy`."""
        bucket = call.bucket
        if not bucket.policy:
            raise NoSuchBucketPolicy(bucket_name=bucket.name)
        if not bucket.policy_ids:
            return PolicyOutput(bucket.policy)
        text = bucket.policy.decode()
        shown = await self._principals.shown(text, bucket.policy_ids, bucket.owner)
        return PolicyOutput(shown.encode())

    async def get_bucket_policy_status(self, call: Call, _: BucketInput) -> PolicyStatusOutput:
        """Report whether the policy is public (s3 rule 6.2.4). A bucket without a policy is not."""
        policy = policy_of(call.bucket)
        return PolicyStatusOutput(policy is not None and policy.is_public)

    async def put_bucket_policy(self, call: Call, request: PutBucketPolicyInput) -> EmptyOutput:
        """Replace the policy.

        Raises `AccessDenied` for a public policy if public policies are blocked (s3 rule 6.2.3), and for one that would lock
        its author out, unless the request confirms that (s3 rule 6.3.12).
        """
        proposed = msgspec.structs.replace(call.bucket, policy=request.text, policy_ids=())
        block = call.bucket.public_access_block
        policy = policy_of(proposed)
        ids = await self._principals.of(policy, call.bucket.owner) if policy else ()
        proposed = msgspec.structs.replace(proposed, policy_ids=ids)
        if block is not None and block.block_public_policy and policy and policy.is_public:
            raise AccessDenied
        if not request.confirms_removal:
            call.permission.to_change_policy(proposed)
        await self._registry.update(call.bucket, policy=request.text, policy_ids=ids)
        return EmptyOutput()

    async def delete_bucket_policy(self, call: Call, _: BucketInput) -> EmptyOutput:
        """Succeeds even if there is no policy."""
        await self._registry.update(call.bucket, policy=b"", policy_ids=())
        return EmptyOutput()
