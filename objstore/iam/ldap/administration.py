"""Administration of LDAP users, for both admin APIs: its authorization, and the policies attached to DNs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from objstore.iam.authorization.permission import require_on
from objstore.iam.authorization.resources import Resource
from objstore.iam.call import IamCall
from objstore.iam.entities.attachments import ATTACHED_MAX
from objstore.iam.errors import (
    Denied,
    LdapNotConfigured,
    LdapUnavailable,
    LimitExceeded,
    NoSuchEntity,
    NoSuchLdapEntry,
    ValidationError,
)
from objstore.iam.parameters import Parameters
from objstore.iam.state.builtin_policies import READY_MADE, READY_MADE_ARN
from objstore.iam.state.directory import Directory
from objstore.iam.state.ldap_view import LDAP_ACCOUNT, mapping_name
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import Kind, LdapMapping
from objstore.model.distinguished_names import is_dn, normalized_dn, readable_dn
from objstore.observability import audit

if TYPE_CHECKING:
    from objstore.iam.ldap.users import LdapUsers

__all__ = ["LdapAccess", "policy_name"]


def policy_name(arn: str) -> str:
    return arn.rpartition("/")[2]


class LdapAccess:
    """Policies are authorized like those of local users and groups, on the resources `ldap-user/*` and `ldap-group/*`."""

    def __init__(self, directory: Directory, users: LdapUsers | None) -> None:
        self._directory = directory
        self._users = users

    @property
    def is_enabled(self) -> bool:
        return self._users is not None

    @property
    def users(self) -> LdapUsers:
        """Raises `LdapNotConfigured`."""
        if self._users is None:
            raise LdapNotConfigured(
                "LDAP is not configured. Start the server with ldap_servers, or with MINIO_IDENTITY_LDAP_SERVER_ADDR."
            )
        return self._users

    def require(self, call: IamCall, action: str, kind: str = "user") -> None:
        """Raise `Denied` unless the caller may perform an IAM action on LDAP users or groups."""
        arn = f"arn:aws:iam::{call.account_id}:ldap-{kind}/*"
        require_on(call, f"iam:{action}", Resource(arn, arn))
        if call.account != LDAP_ACCOUNT:
            raise Denied("LDAP users belong to the root account.")

    def require_on_keys(self, call: IamCall, action: str, *, is_own: bool) -> None:
        """Authorize an action on the access keys of an LDAP user.

        A session without a policy of its own needs no Allow for its user's keys. Other credentials of that user cannot change
        them, because a new key would lack their limits (`iam/authorization/owner_guard.py`).
        """
        caller = call.caller
        is_key = caller.temporary is not None and caller.temporary.is_service_account
        is_limited = is_key or caller.session is not None
        self.require(replace(call, is_self_service=is_own and not is_limited), action)
        if is_own and is_limited and action != "ListAccessKeys":
            raise Denied("Sign in with the LDAP password and no session policy to change keys.")

    def mappings(self, call: IamCall) -> list[LdapMapping]:
        self.require(call, "ListEntitiesForPolicy")
        return sorted(self._directory.ldap.mappings.values(), key=lambda one: one.name)

    async def change(
        self,
        call: IamCall,
        target: str,
        *,
        is_group: bool,
        attach: Sequence[str] = (),
        detach: Sequence[str] | None = (),
    ) -> tuple[str, list[str], list[str]]:
        """Attach and detach policies by name; None detaches all others. Return the DN and the names that were added and removed.

        Detaching from a DN needs no LDAP server, because the entry may be gone. Raises `ConcurrentModification`.
        """
        word = "Group" if is_group else "User"
        audit.note_parameters(
            {f"{word}Name": target, "PolicyName": ",".join(attach or detach or ())}.get
        )
        wanted = [await self._arn(call, name) for name in dict.fromkeys(attach)]
        for arn in wanted:
            self._authorize(call, "Attach", word, arn)
            if self._directory.policy_text(arn) is None:
                raise NoSuchEntity(f"The policy {policy_name(arn)} does not exist.")
        for name in detach or ():
            self._authorize(call, "Detach", word, await self._arn(call, name))
        if not (attach or detach):
            self.require(call, f"ListAttached{word}Policies", word.lower())
        old, revision = await self._mapping(target, is_group=is_group, must_exist=bool(attach))
        others = [arn for arn in old.attached if arn not in wanted]
        removed = [arn for arn in others if detach is None or policy_name(arn) in detach]
        for arn in removed:
            self._authorize(call, "Detach", word, arn)
        added = [arn for arn in wanted if arn not in old.attached]
        attached = (*(arn for arn in old.attached if arn not in removed), *added)
        if len(attached) > ATTACHED_MAX:
            raise LimitExceeded(f"A DN can have at most {ATTACHED_MAX} attached policies.")
        if removed and not attached:
            await self._directory.remove(LDAP_ACCOUNT, Kind.LDAP_MAPPING, old.name, revision)
        elif added or removed:
            new = replace(old, attached=attached)
            await self._directory.save(LDAP_ACCOUNT, Kind.LDAP_MAPPING, new, revision)
        return readable_dn(old.dn), list(map(policy_name, added)), list(map(policy_name, removed))

    def _authorize(self, call: IamCall, verb: str, word: str, arn: str) -> None:
        call = replace(call, parameters=Parameters({"PolicyArn": arn}))
        self.require(call, f"{verb}{word}Policy", word.lower())
        if call.caller.session is not None and self._directory.ldap.of_caller(call.caller):
            raise Denied("LDAP credentials with a policy of their own cannot change attachments.")

    async def _arn(self, call: IamCall, name: str) -> str:
        """The account's own policy precedes a built-in one."""
        name = Parameters({"PolicyName": name}).name("PolicyName")
        held = await self._directory.load_policy(call.account, name)
        if held is not None and held.record.name == name:
            return call.arn(Kind.POLICY, held.record.path, name)
        is_built_in = READY_MADE_ARN + name in READY_MADE
        return READY_MADE_ARN + name if is_built_in else call.arn(Kind.POLICY, "/", name)

    async def _mapping(
        self, target: str, *, is_group: bool, must_exist: bool
    ) -> LoadedEntity[LdapMapping]:
        kind = "group" if is_group else "user"
        if is_dn(target) and not must_exist:
            dn = normalized_dn(target)
        elif is_group and not is_dn(target):
            raise ValidationError(
                "Name the group by its DN, such as cn=staff,ou=groups,dc=example,dc=com."
            )
        elif not must_exist:
            dn = await self._dn_for_detaching(target)
        elif (found := await self.users.resolve(target, is_group=is_group)) is None:
            raise NoSuchLdapEntry(
                f"The directory has no {kind} {target!r} below ldap_{kind}_base_dn."
            )
        else:
            dn = found
        name = mapping_name(dn, is_group=is_group)
        held = await self._directory.load_ldap_mapping(name)
        return held or LoadedEntity(LdapMapping(name, dn, ()), 0)

    async def _dn_for_detaching(self, name: str) -> str:
        """Return a user's DN. If the directory cannot give it, use the stored one."""
        stored = self._directory.ldap.named(name)
        try:
            user = await self.users.find(name) or stored
        except (LdapUnavailable, LdapNotConfigured):
            if stored is None:
                raise
            user = stored
        if user is None:
            raise NoSuchLdapEntry(
                f"The directory has no enabled user {name!r}. Give the DN that `objstore-node ldap list` shows."
            )
        return user.dn
