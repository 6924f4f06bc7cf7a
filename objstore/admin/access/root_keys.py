"""The admin API operation that replaces the root keys."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

import msgspec

from objstore.admin.errors import ConsoleError
from objstore.admin.operation import Operation
from objstore.admin.principal import AdminPrincipal
from objstore.config.root_keys import KeyPair, new_key_pair
from objstore.config.settings import Secret
from objstore.config.validation import root_key_problems
from objstore.health.diagnosis import Problem
from objstore.iam.state.directory import Directory
from objstore.model.errors import InvalidArgument
from objstore.service.access.identities import Identities

__all__ = ["RootKeyRotationRequest", "RotatedRootKeys", "root_key_operation"]


class RootKeyRotationRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The new root keys. Without both, the server generates them."""

    access_key: str = ""
    secret_key: str = ""


class RotatedRootKeys(msgspec.Struct, frozen=True):
    """The root keys after a rotation."""

    access_key: str
    secret_key: str
    problems: tuple[Problem, ...]
    """The key files and settings that still hold other keys."""


def root_key_operation(
    rotate: Callable[[KeyPair], Awaitable[None]],
    problems: Callable[[], Awaitable[Sequence[Problem]]],
    identities: Identities,
    directory: Directory,
) -> Operation:
    async def serve(principal: AdminPrincipal, request: RootKeyRotationRequest) -> RotatedRootKeys:
        current = identities.root.access_key
        if principal.caller.temporary or principal.caller.identity.access_key != current:
            raise ConsoleError(403, "AccessDenied", "Only the root keys can replace the root keys.")
        pair = _chosen(request) or new_key_pair()
        if pair.access_key != current and directory.is_key_taken(pair.access_key):
            raise InvalidArgument(f"The access key {pair.access_key} is in use. Choose another.")
        await rotate(pair)
        return RotatedRootKeys(pair.access_key, pair.secret_key.reveal(), tuple(await problems()))

    return Operation(
        method="POST",
        path="root-keys/rotate",
        summary="Replace the root keys, and revoke the previous ones.",
        serve=serve,
        action="objstore:RotateRootKeys",
    )


def _chosen(request: RootKeyRotationRequest) -> KeyPair | None:
    if not request.access_key and not request.secret_key:
        return None
    pair = KeyPair(request.access_key, Secret(request.secret_key))
    if problems := list(root_key_problems(*pair)):
        raise InvalidArgument("; ".join(problems))
    return pair
