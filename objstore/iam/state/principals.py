"""Principal IDs: maps the users and roles that a policy names to their IDs, and IDs back to current names."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import Final

from objstore.iam.state.directory import Directory
from objstore.iam.state.records import Entity, Kind, account_id_of
from objstore.model.errors import MalformedPolicy
from objstore.model.names import CanonicalId
from objstore.policy.principals import names_in, renamed
from objstore.policy.statement import Policy

__all__ = ["PrincipalIds"]

_BEARER: Final = re.compile(r"arn:aws:iam::([0-9]{12}):(user|role)(/(?:.*/)?)([^/]+)", re.ASCII)
_SESSION: Final = re.compile(r"arn:aws:sts::([0-9]{12}):(assumed-role)(/)([^/]+)/(.+)", re.ASCII)


class PrincipalIds:
    """Resolves principal ARNs to IDs and back."""

    def __init__(
        self, directory: Directory, planned: Callable[[Kind, str], Entity | None] | None = None
    ) -> None:
        """`planned` finds the users and roles of a policy's own account, in place of the stored ones."""
        self._planned = planned
        self._directory = directory

    async def of(self, policy: Policy, home: CanonicalId) -> tuple[tuple[str, str], ...]:
        """Return the ARN and ID of each user and role that a policy of the account `home` names.

        Raises `MalformedPolicy` if one of them is missing from an account of this store (s3 rule 6.3.1).
        """
        found = []
        for name in sorted(names_in(policy)):
            bearer = await self._id_of(name, home)
            if bearer is None:
                raise MalformedPolicy("Invalid principal in policy", detail=name)
            if bearer:
                found.append((name, bearer))
        return tuple(found)

    async def shown(self, text: str, ids: Iterable[tuple[str, str]], home: CanonicalId) -> str:
        """Return a policy with the current names of its principals, and with the IDs of deleted ones."""
        names = {name: await self._name_of(name, bearer, home) for name, bearer in ids}
        return renamed(text, {old: new for old, new in names.items() if old != new})

    async def _id_of(self, name: str, home: CanonicalId) -> str | None:
        """Return the ID for an ARN: empty for accounts and foreign principals, None if a local account lacks the principal."""
        found = _BEARER.fullmatch(name) or _SESSION.fullmatch(name)
        if found is None:
            return ""
        account_id, kind, path, bearer = found.groups()[:4]
        account = home if account_id == account_id_of(home) else None
        account = account or self._directory.account_numbered(account_id)
        if account is None:
            return ""
        is_session = found.re is _SESSION
        wanted = Kind.ROLE if is_session else Kind(kind), bearer
        if self._planned and account == home:
            record = self._planned(*wanted)
        else:
            held = await self._directory.load(account, *wanted)
            record = held.record if held else None
        if record is None or record.name != bearer or not (is_session or record.path == path):
            return None
        return f"{record.entity_id}:{found[5]}" if is_session else record.entity_id

    async def _name_of(self, name: str, bearer: str, home: CanonicalId) -> str:
        entity_id, _, session = bearer.partition(":")
        entity = self._directory.entity_with(entity_id)
        if entity is None:  # gone, or made a moment ago by another process
            return name if await self._id_of(name, home) == bearer else bearer
        return _renamed_arn(name, entity, session)


def _renamed_arn(name: str, entity: Entity, session: str) -> str:
    kind = name.partition("/")[0]
    return f"{kind}/{entity.name}/{session}" if session else f"{kind}{entity.path}{entity.name}"
