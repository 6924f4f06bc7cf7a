"""Encoders of the settings of buckets and objects: ACL, policy, quota, lock and unimplemented ones (s3 rule 6.1)."""

from __future__ import annotations

from typing import Final

from objstore.model.object_lock import ObjectLock, Retention
from objstore.s3.authorization.acl import WITHOUT_OWNER, grants_of
from objstore.s3.encode.documents import account_elements, owner_element, version_header, xml_reply
from objstore.s3.objects.object_lock import date_text, status_text
from objstore.s3.outputs import (
    AclOutput,
    PolicyOutput,
    PolicyStatusOutput,
    QuotaOutput,
    UnsetSettingOutput,
)
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request
from objstore.s3.syntax.xml import optional_tags, tag
from objstore.s3.unset import EMPTY_DOCUMENTS

__all__ = ["acl", "legal_hold", "policy", "policy_status", "quota", "retention", "unset_setting"]

_GRANTEE: Final = '<Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type='
"""Clients read the type from the attribute, so the namespace is declared on the element (s3 rule 4.18.5)."""


def unset_setting(output: UnsetSettingOutput, _request: S3Request) -> Reply:
    """Write the document that says that nothing is on."""
    root, inner = EMPTY_DOCUMENTS[output.operation]
    return xml_reply(root, inner)


def acl(output: AclOutput, request: S3Request) -> Reply:
    """Write who may do what with a resource (s3 rule 4.18.1)."""
    names_owner = not output.acl.startswith(WITHOUT_OWNER)
    names, grants = request.display_name, []
    if names_owner:
        grants.append(
            _grant("CanonicalUser", account_elements(output.owner, names), "FULL_CONTROL")
        )
    for grantee, permission in grants_of(output.acl):
        if names_owner and grantee == output.owner:
            continue
        if grantee.startswith("http://"):
            grants.append(_grant("Group", tag("URI", grantee), permission))
        else:
            grants.append(_grant("CanonicalUser", account_elements(grantee, names), permission))
    owner = owner_element(output.owner, names)
    inner = f"{owner}<AccessControlList>{''.join(grants)}</AccessControlList>"
    return xml_reply("AccessControlPolicy", inner, version_header(output.version_id))


def _grant(kind: str, grantee: str, permission: str) -> str:
    return f'<Grant>{_GRANTEE}"{kind}">{grantee}</Grantee>{tag("Permission", permission)}</Grant>'


def policy(output: PolicyOutput, _request: S3Request) -> Reply:
    """Return the text as it was stored (s3 rule 6.3.1)."""
    return Reply(200, [(b"Content-Type", b"application/json")], output.text)


def policy_status(output: PolicyStatusOutput, _request: S3Request) -> Reply:
    return xml_reply("PolicyStatus", tag("IsPublic", output.is_public))


def quota(output: QuotaOutput, _request: S3Request) -> Reply:
    """Write GetBucketQuota, an objstore extension: the limits that are set, and the usage."""
    inner = optional_tags(Bytes=output.quota.bytes_max, Objects=output.quota.objects_max)
    inner += optional_tags(UsedBytes=output.used_bytes, UsedObjects=output.used_objects)
    inner += optional_tags(
        SnapshotBytes=output.snapshot_bytes or None, SharedBytes=output.shared_bytes or None
    )
    return xml_reply("QuotaConfiguration", inner)


def retention(output: Retention, _request: S3Request) -> Reply:
    until = tag("RetainUntilDate", date_text(output.until))
    return xml_reply("Retention", tag("Mode", output.mode.value) + until)


def legal_hold(output: ObjectLock, _request: S3Request) -> Reply:
    return xml_reply("LegalHold", tag("Status", status_text(bool(output.legal_hold))))
