"""The IAM account summary: counts of users, groups, roles and policies, and their limits."""

from __future__ import annotations

from typing import Final

from objstore.iam.attachments import ATTACHED_MAX
from objstore.iam.call import Answer, Handler, IamCall
from objstore.iam.directory import Directory
from objstore.iam.managed import CHARACTERS_MAX, VERSIONS_MAX
from objstore.iam.records import Kind
from objstore.iam.users import GROUPS_MAX, KEYS_MAX

__all__ = ["account_summary"]

_COUNTED: Final = {"Users": Kind.USER, "Groups": Kind.GROUP, "Roles": Kind.ROLE}
_LIMITS: Final = {
    "AccessKeysPerUserQuota": KEYS_MAX,
    "AttachedPoliciesPerGroupQuota": ATTACHED_MAX,
    "AttachedPoliciesPerRoleQuota": ATTACHED_MAX,
    "AttachedPoliciesPerUserQuota": ATTACHED_MAX,
    "GroupsPerUserQuota": GROUPS_MAX,
    "PolicySizeQuota": CHARACTERS_MAX,
    "VersionsPerPolicyQuota": VERSIONS_MAX,
}
_UNLIMITED: Final = 2**31 - 1
"""What tools read as a number where nothing limits one."""


def account_summary(directory: Directory) -> Handler:
    """Return the handler of GetAccountSummary."""

    async def answer(call: IamCall) -> Answer:
        found = {"Policies": len(list(await directory.list_policies(call.account)))}
        for name, kind in _COUNTED.items():
            found[name] = len(list(await directory.list(call.account, kind)))
        quotas = {f"{name}Quota": _UNLIMITED for name in found}
        entries = {**found, **quotas, **_LIMITS}.items()
        return {"SummaryMap": {"entry": tuple({"key": k, "value": v} for k, v in entries)}}

    return answer
