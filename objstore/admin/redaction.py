"""Redaction of the error texts of background jobs, which can name object keys and the addresses of targets."""

from __future__ import annotations

import re
from typing import Final

from objstore.admin.permissions import may
from objstore.admin.principal import AdminPrincipal
from objstore.model.objects import BucketRecord

__all__ = ["delivery_error", "job_error", "may_list"]

_LIST_TARGETS: Final = "objstore:ListTargets"
_LIKE_ADDRESS: Final = re.compile(r"\w\.\w|[\w\]]:\d|::")
_HIDDEN: Final = "The cause can name object keys and target addresses. To see it, you need {}."


def may_list(principal: AdminPrincipal, bucket: BucketRecord) -> bool:
    return any(
        principal.may(action, bucket) for action in ("s3:ListBucket", "s3:ListBucketVersions")
    )


def delivery_error(
    principal: AdminPrincipal, bucket: BucketRecord, text: str, host: str = ""
) -> str:
    """Return the error of a notification or replication target, or a substitute if the caller may not read all that it names.

    Given the target's `host`, a text that has neither it nor anything like an address needs no permission on targets.
    """
    has_address = not host or host.lower() in text.lower() or _LIKE_ADDRESS.search(text)
    if not text or (
        may_list(principal, bucket) and (not has_address or may(principal, _LIST_TARGETS))
    ):
        return text
    return "Delivery is failing. " + _HIDDEN.format(f"s3:ListBucket and {_LIST_TARGETS}")


def job_error(principal: AdminPrincipal, text: str) -> str:
    """Return the error of a job that works on all buckets. `objstore:ExplainObject` is the permission to see any key."""
    actions = ("objstore:ExplainObject", _LIST_TARGETS)
    if not text or all(may(principal, action) for action in actions):
        return text
    return _HIDDEN.format(" and ".join(actions))
