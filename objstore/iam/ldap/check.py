"""The step-by-step test of the LDAP settings, which changes nothing."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from typing import TYPE_CHECKING, Final

import msgspec

from objstore.config.ldap import server_address
from objstore.iam.ldap.administration import policy_name
from objstore.iam.state.ldap_view import LdapView
from objstore.model.distinguished_names import dn_key, is_dn
from objstore.outbound.errors import OutboundError

if TYPE_CHECKING:
    from objstore.iam.ldap.queries import LdapQueries
    from objstore.iam.ldap.users import LdapUsers

__all__ = ["LdapStep", "check_server"]

_STEPS: Final = ("connect", "bind", "find bases", "find user", "find groups", "resolve policies")
_GLOBAL_CATALOG_PORTS: Final = (3268, 3269)
_GLOBAL_CATALOG: Final = (
    "this port is for an Active Directory global catalog. By default it omits accountExpires, so the keys of an expired account "
    "keep working. It also omits the members of other domains' global and domain local groups, so their policies do not apply, "
    "not even a Deny. Disable accounts that expire, and attach policies to universal groups"
)


class LdapStep(msgspec.Struct, frozen=True):
    """The result of one step on one server."""

    server: str
    step: str
    is_ok: bool
    detail: str
    warning: str = ""


def check_server(users: LdapUsers, view: LdapView, server: str, login: str) -> list[LdapStep]:
    """Run the steps until one fails; blocks. Without a user name, they end after the base DNs."""
    steps: list[LdapStep] = []
    with closing(users.servers.queries(server)) as queries:
        try:
            for detail in _run(users, view, queries, login):
                steps.append(LdapStep(server, _STEPS[len(steps)], is_ok=True, detail=detail))
        except OutboundError as error:
            steps.append(LdapStep(server, _STEPS[len(steps)], is_ok=False, detail=str(error)))
    if server_address(server, users.settings.ldap_tls)[1] in _GLOBAL_CATALOG_PORTS:
        steps[0] = msgspec.structs.replace(steps[0], warning=_GLOBAL_CATALOG)
    return steps


def _run(users: LdapUsers, view: LdapView, queries: LdapQueries, login: str) -> Iterator[str]:
    """Yield the outcome of each of `_STEPS`."""
    settings = users.settings
    queries.connect()
    trust = "not verified" if settings.ldap_tls_skip_verify else "verified"
    yield (
        "unencrypted"
        if settings.ldap_tls == "none"
        else f"{settings.ldap_tls}, certificate {trust}"
    )
    queries.bind_lookup_account()
    yield settings.ldap_bind_dn if settings.ldap_bind_password else "anonymous"
    queries.check_bases()
    yield "; ".join(filter(None, (settings.ldap_user_base_dn, settings.ldap_group_base_dn)))
    if not login:
        return
    if is_dn(login):
        names = list(queries.logins_of(login)) or [login]
        finds_it = (
            one for one in names if [dn_key(e.dn) for e in queries.entries(one)] == [dn_key(login)]
        )
        login = next(finds_it, names[0])
    entries = queries.entries(login)
    if not entries:
        raise _failure(f"no entry matches {settings.ldap_user_filter} for {login!r}")
    if len(entries) > 1:
        raise _failure(f"{len(entries)} entries match: {'; '.join(one.dn for one in entries[:5])}")
    if queries.is_disabled(entries[0]):
        raise _failure(f"{entries[0].dn} is disabled or expired")
    yield entries[0].dn
    user = queries.describe(entries[0], login)
    yield (
        "; ".join((*user.groups, *(f"{dn} (Deny only)" for dn in user.deny_only_groups))) or "none"
    )
    mappings = view.mappings_of(user.dn, user.groups)
    if not mappings:
        raise _failure(
            "neither the user nor a group has a policy; run `objstore-node ldap attach POLICY --user NAME`"
        )
    yield "; ".join(
        f"{', '.join(map(policy_name, one.attached))} from {one.dn}{'' if one in mappings else ' (Deny only)'}"
        for one in view.mappings_of(user.dn, user.groups + user.deny_only_groups)
    )


def _failure(cause: str) -> OutboundError:
    return OutboundError(cause, retryable=False)
