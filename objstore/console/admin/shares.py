"""Share links to single objects: create, list and revoke.

Each link has an access key of its own, which can read that object and nothing else. The link works only while its owner may read
the object and the access key that created it is active. Temporary credentials can neither create nor see links, because a link
would outlast them and could exceed their session policy.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Annotated, Final

import msgspec
from starlette.types import Scope

from objstore.console.admin.operation import Nothing
from objstore.console.errors import ConsoleError
from objstore.console.principal import AdminPrincipal, denial
from objstore.console.share_link import presigned_url
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.limits import PRESIGNED_EXPIRES_S_MAX
from objstore.model.names import ObjectKey
from objstore.s3.dates import iso_date
from objstore.service.iam.directory import Directory, link_caller
from objstore.service.iam.records import Kind, Share
from objstore.service.iam.share_counters import Fetched, ShareCounters
from objstore.service.iam.users import new_id, new_key
from objstore.service.permits import FindVersion
from objstore.service.registry import BucketRegistry

__all__ = ["NewShare", "ShareNamed", "ShareViews", "Shares", "ShownShare"]

_SHARES_MAX: Final = 10_000
"""Of an account; they are in the memory of every process."""


class NewShare(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What to share, and for how long."""

    bucket: str
    key: str
    version_id: str | None = None
    expires_s: Annotated[int, msgspec.Meta(ge=1, le=PRESIGNED_EXPIRES_S_MAX)] = 86_400


class ShareNamed(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Which one."""

    id: str


class ShownShare(msgspec.Struct, frozen=True):
    """A link."""

    id: str
    bucket: str
    key: str
    version_id: str | None
    url: str
    by: str
    created: str
    expires: str
    fetched: int = 0
    """How often, as far as processes have told: each does so after a minute."""
    last_fetched: str | None = None


class Shares(msgspec.Struct, frozen=True):
    """Those that work."""

    shares: list[ShownShare]


class ShareViews:
    """Serves them."""

    def __init__(
        self,
        directory: Directory,
        registry: BucketRegistry,
        fetches: ShareCounters,
        base_of: Callable[[Scope], str],
        find_version: FindVersion,
    ) -> None:
        """`base_of` returns the S3 endpoint URL for a client."""
        self._find_version = find_version
        self._directory = directory
        self._registry = registry
        self._fetches = fetches
        self._base_of = base_of

    async def create(self, principal: AdminPrincipal, asked: NewShare) -> ShownShare:
        """Share an object that the caller may read."""
        bucket = await self._registry.find(asked.bucket)
        if bucket is None:
            raise ConsoleError(404, "NoSuchBucket", "There is no such bucket.")
        caller = principal.caller
        if caller.temporary is not None:
            raise ConsoleError(
                403,
                "TemporaryCredentials",
                "Temporary credentials cannot create share links. Use a long-term access key or a presigned URL.",
            )
        key, _ = new_key(self._directory, principal.now)
        is_account = caller.principal.is_account
        share = Share(
            name=new_id("SHARE", 12),
            created=principal.now,
            expires=Instant(principal.now + asked.expires_s * MS_PER_SECOND),
            bucket=bucket.name,
            key=ObjectKey(asked.key.encode()),
            version_id=asked.version_id,
            owner=caller.identity.name,
            owner_id="" if is_account else caller.facts["aws:userid"][0],
            keys=(key,),
            parent=caller.identity.access_key,
            parent_fingerprint=self._directory.fingerprint(caller.identity.access_key) or "",
            bucket_account=bucket.owner_account,
        )
        action = "s3:GetObject" if asked.version_id is None else "s3:GetObjectVersion"
        visitor = replace(principal, caller=link_caller(caller, share))
        if not asked.key or not await visitor.may_on_object(
            action, bucket, share.key, self._find_version, share.version_id
        ):
            raise denial(action)
        await self._forget_expired(principal)
        await self._directory.save(caller.identity.canonical_id, Kind.SHARE, share, 0)
        return self._shown(principal, share, Fetched())

    async def working(self, principal: AdminPrincipal, _: Nothing) -> Shares:
        """List the links of the caller; the account sees those of all its users."""
        fetched = await self._fetches.of(principal.caller.identity.canonical_id)
        return Shares(
            [
                self._shown(principal, one, fetched.get(one.name, Fetched()))
                for one in self._own(principal)
                if one.expires > principal.now and self._directory.caller_of(one.keys[0].access_key)
            ]
        )

    async def revoke(self, principal: AdminPrincipal, asked: ShareNamed) -> Nothing:
        """End a link at once, wherever it is."""
        if all(one.name != asked.id for one in self._own(principal)):
            raise ConsoleError(404, "NoSuchShare", "There is no such link.")
        await self._remove(principal, asked.id)
        return Nothing()

    def _own(self, principal: AdminPrincipal) -> list[Share]:
        caller = principal.caller
        if caller.temporary is not None:
            return []
        found = self._directory.shares(caller.identity.canonical_id)
        owner_id = caller.facts["aws:userid"][0]
        return [one for one in found if caller.principal.is_account or one.owner_id == owner_id]

    async def _forget_expired(self, principal: AdminPrincipal) -> None:
        account = principal.caller.identity.canonical_id
        shares = self._directory.shares(account)
        await self._fetches.forget_all_but(account, {one.name for one in shares})
        for one in shares:
            if one.expires <= principal.now:
                await self._remove(principal, one.name)
        if len(shares) >= _SHARES_MAX:
            raise ConsoleError(
                409, "TooManyShares", f"At most {_SHARES_MAX} links: revoke some first."
            )

    async def _remove(self, principal: AdminPrincipal, name: str) -> None:
        account = principal.caller.identity.canonical_id
        held = await self._directory.load_share(account, name)
        if held is not None:
            await self._directory.remove(account, Kind.SHARE, name, held.revision)

    def _shown(self, principal: AdminPrincipal, share: Share, fetched: Fetched) -> ShownShare:
        access_key = share.keys[0].access_key
        url = presigned_url(
            self._base_of(principal.scope),
            share.bucket,
            share.key,
            version_id=share.version_id,
            access_key=access_key,
            secret=self._directory.secret_of(access_key) or "",
            region=principal.region,
            signed_at=share.created,
            expires_s=(share.expires - share.created) // MS_PER_SECOND,
        )
        return ShownShare(
            id=share.name,
            bucket=share.bucket,
            key=share.key.decode(),
            version_id=share.version_id,
            url=url,
            by=share.owner,
            created=iso_date(share.created),
            expires=iso_date(share.expires),
            fetched=fetched.times,
            last_fetched=iso_date(fetched.last) if fetched.times else None,
        )
