"""Converts the action lists of policies written for MinIO, which authorizes some requests under a different action name.

For example, `s3:GetObject` on MinIO also covers requests that need `s3:GetObjectVersion` on this server. All sets of action names
in this module are in lower case.
"""

from __future__ import annotations

from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from typing import Final

from objstore.policy.enforceability import actions_matching
from objstore.policy.patterns import Patterns, no_values

__all__ = [
    "admin_equivalents",
    "covered",
    "narrowed_actions",
    "spelled",
    "widened_actions",
    "without_actions",
]

_CHECKED_FOR: Final = {
    "GetObject": "GetObjectVersion",
    "DeleteObject": "DeleteObjectVersion",
    "GetObjectTagging": "GetObjectVersionTagging",
    "PutObjectTagging": "PutObjectVersionTagging",
    "DeleteObjectTagging": "DeleteObjectVersionTagging",
    "GetObjectAcl": "GetObjectVersionAcl",
    "PutObjectAcl": "PutObjectVersionAcl",
    "GetObjectAttributes": "GetObjectVersionAttributes",
    "GetBucketPolicy": "GetBucketAcl GetBucketLogging GetBucketRequestPayment GetBucketWebsite GetAccelerateConfiguration",
    "PutBucketPolicy": "PutBucketAcl PutBucketOwnershipControls",
    "GetBucketTagging": "ListTagsForResource",
    "PutBucketTagging": "TagResource UntagResource",
}
"""Maps an S3 action to a space-separated list of the other actions whose requests or effects it controls on MinIO."""
_CONTROLLED_BY: Final = {
    f"s3:{other}".lower(): f"s3:{action}".lower()
    for action, others in _CHECKED_FOR.items()
    for other in others.split()
}
_NO_EFFECT_ALONE: Final = {
    "s3:deleteobjectversion",
    *(f"s3:{verb}objectversiontagging" for verb in ("get", "put", "delete")),
}
"""Actions that MinIO accepts in an Allow statement but does not use to authorize requests. Alone, they grant nothing on MinIO."""
_OTHERS: Final = """
    AbortMultipartUpload BypassGovernanceRetention CreateBucket DeleteBucket DeleteBucketPolicy GetBucketCORS GetBucketLocation
    GetBucketNotification GetBucketObjectLockConfiguration GetBucketPolicyStatus GetBucketVersioning GetEncryptionConfiguration
    GetLifecycleConfiguration GetObjectLegalHold GetObjectRetention GetReplicationConfiguration ListAllMyBuckets ListBucket
    ListBucketMultipartUploads ListBucketVersions ListenBucketNotification ListMultipartUploadParts PutBucketCORS
    PutBucketNotification PutBucketObjectLockConfiguration PutBucketVersioning PutEncryptionConfiguration
    PutLifecycleConfiguration PutObject PutObjectLegalHold PutObjectRetention PutReplicationConfiguration ReplicateDelete
    ReplicateObject ReplicateTags RestoreObject
"""
_SPELLING: Final = {
    f"s3:{name}".lower(): f"s3:{name}"
    for name in " ".join((_OTHERS, *_CHECKED_FOR, *_CHECKED_FOR.values())).split()
}
_ATTACHMENTS: Final = (
    "iam:Attach*Policy iam:Detach*Policy iam:Put*Policy iam:DeleteUserPolicy iam:DeleteGroupPolicy"
)
_ADMIN: Final = {
    "CreateUser": "iam:CreateUser iam:CreateRole",
    "CreateServiceAccount": "iam:CreateAccessKey",
    "RemoveServiceAccount": "iam:DeleteAccessKey",
    "ListServiceAccounts": "iam:ListAccessKeys",
    "UpdateServiceAccount EnableUser DisableUser": "iam:UpdateAccessKey",
    "AddUserToGroup": "iam:AddUserToGroup iam:CreateGroup",
    "RemoveUserFromGroup": "iam:RemoveUserFromGroup iam:DeleteGroup",
    "CreatePolicy": "iam:CreatePolicy* iam:SetDefaultPolicyVersion iam:Put*Policy",
    "DeletePolicy": "iam:DeletePolicy*",
    "GetPolicy": "iam:GetPolicy*",
    "ListUserPolicies": "iam:ListPolicies",
    "AttachUserOrGroupPolicy UpdatePolicyAssociation": _ATTACHMENTS,
    "ConfigUpdate": "objstore:ManageCompression objstore:ManageTargets iam:CreateOpenIDConnectProvider",
    "SetBucketTarget": "objstore:ManageTargets",
    "SetBucketQuota": "objstore:PutBucketQuota",
    "ServerInfo": "objstore:GetCluster",
    **{
        name: f"iam:{name}"
        for name in ("DeleteUser", "GetUser", "ListUsers", "GetGroup", "ListGroups")
    },
}
"""Maps MinIO's `admin:` actions to those with the same effect in the IAM API, the admin API and the console."""


def admin_equivalents(aliases: Patterns) -> frozenset[str]:
    return covered(
        pattern
        for names, patterns in _ADMIN.items()
        if any(aliases.matches(f"admin:{name}", no_values) for name in names.lower().split())
        for pattern in patterns.split()
    )


def covered(patterns: Iterable[str]) -> frozenset[str]:
    return frozenset().union(*map(actions_matching, patterns))


def spelled(actions: AbstractSet[str]) -> list[str]:
    """Convert lower-case action names to their usual spelling, such as `s3:GetObject`. Omit those with no MinIO equivalent."""
    return [_SPELLING[action] for action in sorted(actions) if action in _SPELLING]


def widened_actions(patterns: list[str], *, has_alias: bool = True) -> list[str]:
    """Return a policy's action patterns, extended by the actions that those patterns cover only on MinIO."""
    named = covered(patterns)
    more = {action for action, checked in _CONTROLLED_BY.items() if checked in named}
    if has_alias and "s3:GetObjectVersion" in patterns:  # MinIO treats this exact name as an alias.
        more.add("s3:getobject")
    return patterns + spelled(more - named)


def narrowed_actions(patterns: list[str], also_allowed: AbstractSet[str]) -> list[str]:
    """Remove from a statement's action patterns the actions that they grant on this server but not on MinIO.

    `also_allowed` lists the actions that the policy allows with the same resources and conditions. These count too: if
    `s3:GetObject` is among them, `s3:GetObjectVersion` is kept, because on MinIO the first grants the second.
    """
    named = covered(patterns) | also_allowed
    explicit = {pattern.lower() for pattern in patterns} - _NO_EFFECT_ALONE
    unchecked = {action for action, checked in _CONTROLLED_BY.items() if checked not in named}
    return without_actions(patterns, unchecked - explicit)


def without_actions(patterns: list[str], actions: AbstractSet[str]) -> list[str]:
    """Remove `actions` from a list of action patterns.

    A wildcard pattern that matches any of them is replaced by the other actions that it matches and that have a MinIO equivalent.
    """
    kept = [pattern for pattern in patterns if actions.isdisjoint(actions_matching(pattern))]
    return kept + spelled(covered(patterns) - covered(kept) - actions)
