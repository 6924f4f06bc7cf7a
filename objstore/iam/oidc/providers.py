"""IAM actions on OIDC providers, the issuers whose tokens `AssumeRoleWithWebIdentity` accepts."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from objstore.iam.call import Answer, Handler, IamCall, tag_elements
from objstore.iam.claims import is_reserved_issuer
from objstore.iam.entities.tagging import TagActions
from objstore.iam.entities.users import new_id
from objstore.iam.errors import (
    Denied,
    EntityAlreadyExists,
    InvalidInput,
    LimitExceeded,
    NoSuchEntity,
    ValidationError,
)
from objstore.iam.oidc.issuer_keys import issuer_name
from objstore.iam.state.directory import Directory
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import Kind, Provider, provider_arn
from objstore.model.names import CanonicalId
from objstore.policy.condition_keys import claim_prefixes
from objstore.s3.syntax.dates import iso_date

__all__ = ["ProviderActions"]

_PROVIDERS_MAX: Final = 100
_CLIENTS_MAX: Final = 100


class ProviderActions:
    """Only the root account may have providers, because the server sends requests to their addresses."""

    def __init__(self, directory: Directory, home: CanonicalId) -> None:
        self._directory = directory
        self._home = home

    def actions(self) -> Mapping[str, Handler]:
        tags = TagActions(self._directory, Kind.PROVIDER, "OpenIDConnectProvider", self._held)
        return {
            "CreateOpenIDConnectProvider": self._create,
            "GetOpenIDConnectProvider": self._get,
            "ListOpenIDConnectProviders": self._list,
            "DeleteOpenIDConnectProvider": self._delete,
            "AddClientIDToOpenIDConnectProvider": self._add_client,
            "RemoveClientIDFromOpenIDConnectProvider": self._remove_client,
            "UpdateOpenIDConnectProviderThumbprint": self._update_thumbprints,
            **tags.actions(),
        }

    async def _create(self, call: IamCall) -> Answer:
        if call.account != self._home:
            raise Denied("Only the root account can have OpenID Connect providers.")
        url = call.parameters.text("Url")
        name = issuer_name(url)
        if await self._directory.load_provider(call.account, name) is not None:
            raise EntityAlreadyExists(f"Provider with url {url} already exists.")
        others = await self._directory.list_providers(call.account)
        _require_own_keys(name, others)
        if len(others) >= _PROVIDERS_MAX:
            raise LimitExceeded(f"Cannot exceed quota for OpenIdConnectProviders: {_PROVIDERS_MAX}")
        provider = Provider(
            name=name,
            url=url,
            created=call.now,
            client_ids=_clients(call.parameters.members("ClientIDList")),
            thumbprints=tuple(call.parameters.members("ThumbprintList")),
            tags=call.parameters.tags(),
        )
        await self._directory.save(call.account, Kind.PROVIDER, provider, 0)
        arn = provider_arn(call.account_id, name)
        return {"OpenIDConnectProviderArn": arn, "Tags": tag_elements(provider.tags)}

    async def _get(self, call: IamCall) -> Answer:
        provider = (await self._held(call)).record
        return {
            "Url": provider.url.removeprefix("https://"),
            "ClientIDList": list(provider.client_ids),
            "ThumbprintList": list(provider.thumbprints),
            "CreateDate": iso_date(provider.created),
            "Tags": tag_elements(provider.tags),
        }

    async def _list(self, call: IamCall) -> Answer:
        found = await self._directory.list_providers(call.account)
        arns = [{"Arn": provider_arn(call.account_id, provider.name)} for provider in found]
        return {"OpenIDConnectProviderList": arns}

    async def _delete(self, call: IamCall) -> Answer:
        held = await self._held(call)
        await self._directory.remove(call.account, Kind.PROVIDER, held.record.name, held.revision)
        return {}

    async def _add_client(self, call: IamCall) -> Answer:
        held = await self._held(call)
        provider, client = held.record, call.parameters.text("ClientID")
        if client in provider.client_ids:
            return {}
        versions = [pair for pair in provider.client_versions if pair[0] in provider.client_ids]
        return await self._save(
            call,
            held,
            client_ids=_clients([*provider.client_ids, client]),
            client_versions=(*versions, (client, new_id(""))),
        )

    async def _remove_client(self, call: IamCall) -> Answer:
        held, gone = await self._held(call), call.parameters.text("ClientID")
        kept = tuple(client for client in held.record.client_ids if client != gone)
        return await self._save(call, held, client_ids=kept)

    async def _update_thumbprints(self, call: IamCall) -> Answer:
        """Thumbprints are only stored. Certificates are verified against the system's trusted CAs."""
        thumbprints = tuple(call.parameters.members("ThumbprintList"))
        return await self._save(call, await self._held(call), thumbprints=thumbprints)

    async def _held(self, call: IamCall) -> LoadedEntity[Provider]:
        arn = call.parameters.text("OpenIDConnectProviderArn")
        before = provider_arn(call.account_id, "")
        held = None
        if arn.startswith(before):
            name = arn.removeprefix(before)
            held = await self._directory.load_provider(call.account, name)
        if held is None:
            raise NoSuchEntity(f"OpenIDConnect Provider not found for arn {arn}")
        return held

    async def _save(self, call: IamCall, held: LoadedEntity[Provider], **changes: object) -> Answer:
        await self._directory.update(call.account, Kind.PROVIDER, held, **changes)
        return {}


def _require_own_keys(name: str, others: Sequence[Provider]) -> None:
    """Reject an issuer whose condition keys could be mistaken for the server's or another issuer's."""
    if is_reserved_issuer(name):
        raise InvalidInput(
            f"{name} is a reserved condition key prefix. Use the issuer's full host name."
        )
    for other in others:
        shorter, longer = sorted((name.lower(), other.name.lower()), key=len)
        # Without a path the colon begins a port, which `read_claims` keeps apart.
        if any("/" in prefix and longer.startswith(prefix) for prefix in claim_prefixes(shorter)):
            raise InvalidInput(f"The condition keys of {name} would overlap those of {other.name}.")


def _clients(names: list[str]) -> tuple[str, ...]:
    if len(names) > _CLIENTS_MAX or not all(0 < len(name) <= 255 for name in names):
        raise ValidationError(
            f"ClientIDList can have at most {_CLIENTS_MAX} IDs of 1 to 255 characters."
        )
    return tuple(names)
