"""The check before each delivery that a rule copies only what its author may read now."""

from __future__ import annotations

from collections.abc import Sequence

from objstore.bucket_replication.transfer import Item
from objstore.model.buckets.replication import Replication
from objstore.model.merge import NO_ORIGIN
from objstore.model.objects import BucketRecord
from objstore.outbound.errors import OutboundError
from objstore.policy.grant import RuleGrant
from objstore.s3.authorization.access import is_unrestricted
from objstore.s3.authorization.auth_context import AuthorizationContext
from objstore.s3.configurations.bucket_replication import SavedReplication
from objstore.service.targets.grants import Grants, missing_read_permission

__all__ = ["withhold"]


async def withhold(
    grants: Grants,
    bucket: BucketRecord,
    replication: Replication,
    destination: str,
    items: Sequence[Item],
) -> None:
    """Finish the items that must not be sent. Rules from before grants have no author, and send everything.

    Raises `OutboundError` if no rule of the destination is authorized any longer, so that its backlog waits.
    """
    saved = replication.grants if isinstance(replication, SavedReplication) else ()
    rules = {rule.rule_id for rule in replication.by_destination[destination]}
    for one in saved:
        if one.destination != destination:
            continue
        context = await grants.context(one.grant, bucket, destination)
        if isinstance(context, str):
            rules -= set(one.rule_ids)
            if not rules:
                raise OutboundError(_cause(one, context), retryable=True)
        elif is_unrestricted(context.caller, bucket):
            continue
        for item in items:
            if not item.is_done:
                _check(item, bucket, replication, one, context)


def _check(
    item: Item,
    bucket: BucketRecord,
    replication: Replication,
    saved: RuleGrant,
    context: AuthorizationContext | str,
) -> None:
    """If no rule covers a version now, any present or former author may have selected it, so each must be able to read it."""
    version = item.version
    rule = replication.rule_for(saved.destination, version)
    if rule is not None and rule.rule_id not in saved.rule_ids:
        return
    if isinstance(context, str):
        denial = context
    elif not item.is_delete and (action := missing_read_permission(context, bucket, version)):
        denial = f"needs {action} on this version"
    else:
        return
    item.is_skipped = rule is None and saved.destination in (version.origin or NO_ORIGIN).failed
    item.finish("" if item.is_skipped else _cause(saved, denial))


def _cause(saved: RuleGrant, denial: str) -> str:
    return f"{saved.grant.author.name}, who saved the rule, {denial}; correct that, or save the same rules as another user"
