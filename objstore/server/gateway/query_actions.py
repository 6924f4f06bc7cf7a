"""Construction of the IAM and STS action handlers with their dependencies."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from typing import TypeAlias

from objstore.config.settings import AccessSettings, LdapSettings
from objstore.iam.actions import actions_of_iam, actions_of_sts
from objstore.iam.authorization.denials import DenialLog
from objstore.iam.authorization.simulation import FindVersion, SimulationActions
from objstore.iam.call import Handler
from objstore.iam.entities.accounts import AccountActions
from objstore.iam.ldap.administration import LdapAccess
from objstore.iam.oidc.issuer_keys import IssuerKeys
from objstore.iam.state.directory import Directory
from objstore.iam.state.records import account_named
from objstore.iam.sts.actions import StsOptions
from objstore.iam.sts.sessions import Sessions
from objstore.model.instant import Clock
from objstore.service.access.identities import ROOT, Identities
from objstore.service.quotas.account_quota import AccountQuotas
from objstore.service.registry import BucketRegistry

__all__ = ["Actions", "open_ldap", "query_actions"]

Actions: TypeAlias = Mapping[str, Mapping[str, Handler]]
"""Handlers by the names of their actions, for each service."""


@contextmanager
def open_ldap(settings: LdapSettings, directory: Directory, clock: Clock) -> Iterator[LdapAccess]:
    """Enable LDAP if it is configured. Otherwise its client is not even imported."""
    if not settings.ldap_servers:
        yield LdapAccess(directory, None)
        return
    from objstore.iam.ldap.users import LdapUsers  # noqa: PLC0415 - see above

    with closing(LdapUsers(settings, directory, clock)) as users:
        yield LdapAccess(directory, users)


def query_actions(  # noqa: PLR0913 - one parameter for each dependency
    directory: Directory,
    registry: BucketRegistry,
    identities: Identities,
    *,
    quotas: AccountQuotas,
    refused: DenialLog,
    access: AccessSettings,
    find_version: FindVersion,
    ldap: LdapAccess,
    issuer_keys: IssuerKeys,
) -> Actions:
    """Return the handlers of each service by the names of their actions."""
    simulation = SimulationActions(directory, registry.find, identities.account_named, find_version)
    accounts = AccountActions(
        directory,
        registry.owned_by,
        quotas.used,
        lambda name: identities.account_named(name) is not None,
    )
    sessions = Sessions(directory.sealer, directory, identities.caller_of)
    return {
        "iam": {
            **actions_of_iam(directory, simulation, account_named(ROOT)),
            **accounts.actions(),
            "ListRefusedRequests": refused.list_refused_requests,
        },
        "sts": actions_of_sts(
            directory,
            sessions,
            issuer_keys,
            ldap,
            StsOptions(
                access.ignore_unknown_roles, directory.has_minio_dialect, access.max_session_s
            ),
        ),
    }
