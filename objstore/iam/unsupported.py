"""Stub IAM actions for features that this store lacks: passwords, MFA devices, certificates and instance profiles.

Tools query all of them before deleting a user or a role, and continue if there are none.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from objstore.iam.call import Answer, Handler, IamCall
from objstore.iam.errors import NoSuchEntity

__all__ = ["unsupported_actions"]

_LISTS: Final = {
    "ListAccountAliases": "AccountAliases",
    "ListInstanceProfiles": "InstanceProfiles",
    "ListInstanceProfilesForRole": "InstanceProfiles",
    "ListMFADevices": "MFADevices",
    "ListSSHPublicKeys": "SSHPublicKeys",
    "ListServiceSpecificCredentials": "ServiceSpecificCredentials",
    "ListSigningCertificates": "Certificates",
    "ListVirtualMFADevices": "VirtualMFADevices",
}
"""Actions that list, and the element of the answer."""


def unsupported_actions() -> Mapping[str, Handler]:
    """Return the handlers by the names of their actions."""
    lists = {action: _list_of_nothing(element) for action, element in _LISTS.items()}
    return {**lists, "GetLoginProfile": _no_password, "DeleteLoginProfile": _no_password}


def _list_of_nothing(element: str) -> Handler:
    async def answer(_: IamCall) -> Answer:
        return {element: [], "IsTruncated": False}

    return answer


async def _no_password(call: IamCall) -> Answer:
    name = call.parameters.get("UserName") or call.caller.identity.name
    raise NoSuchEntity(f"Login Profile for User {name} cannot be found.")
