"""Encoders of unimplemented bucket configurations (s3 rule 6.1) and of ACLs (s3 rule 4.18)."""

from __future__ import annotations

from typing import Final

from objstore.s3.acl import WITHOUT_OWNER, grants_of
from objstore.s3.encode.documents import account_elements, owner_element, version_header, xml_reply
from objstore.s3.outputs import AclOutput, UnsetSettingOutput
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request
from objstore.s3.unset import EMPTY_DOCUMENTS
from objstore.s3.xml import tag

__all__ = ["acl", "unset_setting"]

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
