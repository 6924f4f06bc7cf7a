"""ListBuckets for a caller without `s3:ListAllMyBuckets` (the setting `list_accessible_buckets`), or with pinned keys."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from msgspec.structs import replace

from objstore.model.errors import AccessDenied
from objstore.model.limits import BUCKETS_PER_PAGE_MAX
from objstore.model.objects import BucketRecord
from objstore.policy.caller import Caller
from objstore.s3.authorization.access import decision_on
from objstore.s3.authorization.auth_context import AuthorizationContext, FactAway
from objstore.s3.inputs import ListBucketsInput
from objstore.s3.operation import Operation
from objstore.s3.outputs import ListBucketsOutput
from objstore.s3.routing.operations import OPERATIONS_BY_NAME
from objstore.service.ports import Call

__all__ = ["is_filtered_listing", "list_accessible", "only_pinned"]


def is_filtered_listing(context: AuthorizationContext, *, is_enabled: bool) -> bool:
    """Tell whether a request is a ListBuckets that shows a bucket only if the caller can access it.

    That applies to other accounts' buckets for root's credentials with a policy, and with the setting to all buckets for a signed
    request that no statement allows or denies.
    """
    caller = context.caller
    if context.operation.name != "ListBuckets" or caller.identity.is_anonymous:
        return False
    try:
        decision = decision_on(context, "s3:listallmybuckets")
    except FactAway:
        return False
    if decision.is_allowed:
        return caller.reaches_all_accounts and not caller.identity.is_root
    return is_enabled and decision.statement is None


async def list_accessible(
    list_all: Callable[[Call, ListBucketsInput], Awaitable[ListBucketsOutput]],
    context: AuthorizationContext,
    call: Call,
    request: ListBucketsInput,
) -> ListBucketsOutput:
    """List the buckets that the caller can access. Raises `AccessDenied` if a complete listing has none.

    A continuation token contains a bucket name, so it is always that of a listed bucket.
    """
    limit = request.max_buckets or BUCKETS_PER_PAGE_MAX
    shown: list[BucketRecord] = []
    after, caller = request.after, context.caller
    sees_own = decision_on(context, "s3:listallmybuckets").is_allowed
    request = replace(request, of_all_accounts=caller.reaches_all_accounts)
    while True:
        page = await list_all(call, replace(request, max_buckets=None, after=after))
        for bucket in page.buckets:
            is_own = caller.pin is not None or bucket.owner == caller.principal.account
            if (sees_own and is_own) or _is_accessible(context, bucket):
                if len(shown) == limit:
                    return replace(page, buckets=shown, next_after=shown[-1].name)
                shown.append(bucket)
            await asyncio.sleep(0)
        after = page.next_after
        if after is None:
            break
    if not (sees_own or shown or request.after or request.prefix or request.bucket_region):
        raise AccessDenied
    return replace(page, buckets=shown)


def only_pinned(
    handler: Callable[[Call, Any], Awaitable[Any]], operation: Operation, caller: Caller
) -> Callable[[Call, Any], Awaitable[Any]]:
    """Return a handler that lists only the bucket to which the caller is pinned, if that applies."""
    pin = caller.pin
    if pin is None or operation.name != "ListBuckets":
        return handler

    async def list_one(call: Call, request: ListBucketsInput) -> ListBucketsOutput:
        page = await handler(call, replace(request, prefix=pin.bucket, max_buckets=1))
        is_wanted = pin.bucket.startswith(request.prefix or "")
        shown = [bucket for bucket in page.buckets if is_wanted and bucket.name == pin.bucket]
        return ListBucketsOutput(shown, page.owner, request.prefix, None)

    return list_one


def _is_accessible(context: AuthorizationContext, bucket: BucketRecord) -> bool:
    for name, prefix in (("ListObjectsV2", ""), ("GetBucketLocation", None)):
        operation = OPERATIONS_BY_NAME[name]
        probe = replace(context, operation=operation, bucket=bucket, prefix=prefix)
        try:
            if decision_on(probe, operation.action.lower()).is_allowed:
                return True
        except FactAway:
            continue
    return False
