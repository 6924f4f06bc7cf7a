"""Share links to single objects: create, list and revoke.

Each link has an access key of its own, which can read that object and nothing else. The link works only while its owner may read
the object and the access key that created it is active.

Such a link would outlast temporary credentials and could exceed their session policy. Their links are therefore presigned
URLs, signed with those credentials. These URLs are not stored, so they are neither listed nor revoked individually.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Annotated, Final

import msgspec
from starlette.types import Scope

from objstore.admin.errors import ConsoleError
from objstore.admin.operation import Nothing
from objstore.admin.principal import AdminPrincipal, denial, find_bucket
from objstore.iam.entities.users import new_id, new_key
from objstore.iam.state.directory import Directory, link_caller
from objstore.iam.state.records import Kind, Share
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.limits import PRESIGNED_EXPIRES_S_MAX
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord
from objstore.model.trusted_time import ReadTrustedTime
from objstore.observability import audit
from objstore.policy.caller import Temporary
from objstore.s3.signature.canonical import canonical_query, canonical_request, encode_component
from objstore.s3.signature.client import ClientSigner
from objstore.s3.syntax.dates import iso_date
from objstore.s3.syntax.uris import encode_key
from objstore.service.access.permits import FindVersion
from objstore.service.access.share_counters import Fetched, ShareCounters
from objstore.service.registry import BucketRegistry

__all__ = ["NewShare", "ShareNamed", "ShareViews", "Shares", "ShownShare", "presigned_url"]

_SHARES_MAX: Final = 10_000
"""Per account. Every process keeps all links in memory."""
_ALGORITHM: Final = b"AWS4-HMAC-SHA256"


class NewShare(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What to share, and for how long."""

    bucket: str
    key: str
    version_id: str | None = None
    expires_s: Annotated[int, msgspec.Meta(ge=1, le=PRESIGNED_EXPIRES_S_MAX)] = 86_400


class ShareNamed(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The ID of a share link."""

    id: str


class ShownShare(msgspec.Struct, frozen=True):
    """A share link."""

    id: str
    """Empty for a presigned URL of temporary credentials, which is not stored."""
    bucket: str
    key: str
    version_id: str | None
    url: str
    by: str
    created: str
    expires: str
    fetched: int = 0
    """Number of downloads. Those of the last minute may be missing."""
    last_fetched: str | None = None


class Shares(msgspec.Struct, frozen=True):
    """The active share links."""

    shares: list[ShownShare]


class ShareViews:
    """Serves the share link operations."""

    def __init__(
        self,
        directory: Directory,
        registry: BucketRegistry,
        fetches: ShareCounters,
        base_of: Callable[[Scope], str],
        find_version: FindVersion,
        trusted_time: ReadTrustedTime,
    ) -> None:
        """`base_of` returns the S3 endpoint URL for a client."""
        self._find_version = find_version
        self._directory = directory
        self._registry = registry
        self._fetches = fetches
        self._base_of = base_of
        self._trusted_time = trusted_time

    async def create(self, principal: AdminPrincipal, asked: NewShare) -> ShownShare:
        """Share an object that the caller may read."""
        bucket = await find_bucket(self._registry, asked.bucket)
        audit.note_access("objstore:CreateShare", f"arn:aws:s3:::{bucket.name}/{asked.key}")
        caller = principal.caller
        if caller.temporary is not None:
            return await self._presign(principal, caller.temporary, bucket, asked)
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
        visitor = replace(principal, caller=link_caller(caller, share))
        await self._require_readable(visitor, bucket, asked)
        await self._forget_expired(principal)
        await self._directory.save(caller.identity.canonical_id, Kind.SHARE, share, 0)
        return self._shown(principal, share, Fetched())

    async def _presign(
        self, principal: AdminPrincipal, session: Temporary, bucket: BucketRecord, asked: NewShare
    ) -> ShownShare:
        """Return a presigned URL that expires no later than the caller's temporary credentials."""
        await self._require_readable(principal, bucket, asked)
        now, identity = principal.now, principal.caller.identity
        expires_s = max(1, min(asked.expires_s, (session.expires - now) // MS_PER_SECOND))
        # A service account's secret is stored. STS derives a session's secret from its access key.
        directory, access_key = self._directory, identity.access_key
        secret = directory.secret_of(access_key) or directory.sealer.derive(access_key)
        url = presigned_url(
            self._base_of(principal.scope),
            bucket.name,
            ObjectKey(asked.key.encode()),
            version_id=asked.version_id,
            access_key=access_key,
            secret=secret,
            region=principal.region,
            signed_at=now,
            expires_s=expires_s,
            session_token=principal.session_token,
        )
        return ShownShare(
            id="",
            bucket=bucket.name,
            key=asked.key,
            version_id=asked.version_id,
            url=url,
            by=identity.name,
            created=iso_date(now),
            expires=iso_date(Instant(now + expires_s * MS_PER_SECOND)),
        )

    async def _require_readable(
        self, principal: AdminPrincipal, bucket: BucketRecord, asked: NewShare
    ) -> None:
        action = "s3:GetObject" if asked.version_id is None else "s3:GetObjectVersion"
        if not asked.key or not await principal.may_on_object(
            action, bucket, asked.key.encode(), self._find_version, asked.version_id
        ):
            raise denial(action)

    async def list_active(self, principal: AdminPrincipal, _: Nothing) -> Shares:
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
            raise ConsoleError(404, "NoSuchShare", "The share link does not exist.")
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
        now = (await self._trusted_time()).earliest
        for one in shares:
            if one.expires <= now:
                await self._remove(principal, one.name)
        if len(shares) >= _SHARES_MAX:
            raise ConsoleError(
                409,
                "TooManyShares",
                f"An account is limited to {_SHARES_MAX:,} share links. Revoke some first.",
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


def presigned_url(  # noqa: PLR0913 - all that a signature covers, each by its name
    base: str,
    bucket: str,
    key: ObjectKey,
    *,
    version_id: str | None,
    access_key: str,
    secret: str,
    region: str,
    signed_at: Instant,
    expires_s: int,
    session_token: str = "",
) -> str:
    """Return a presigned GET URL. `base` is the S3 endpoint, without a path."""
    signer = ClientSigner(access_key, secret, region=region, service="s3", now=signed_at)
    values = {
        b"X-Amz-Algorithm": _ALGORITHM,
        b"X-Amz-Credential": signer.credential.encode(),
        b"X-Amz-Date": signer.timestamp.encode(),
        b"X-Amz-Expires": b"%d" % expires_s,
        b"X-Amz-SignedHeaders": b"host",
    }
    if version_id is not None:
        values[b"versionId"] = version_id.encode()
    if session_token:
        values[b"X-Amz-Security-Token"] = session_token.encode()
    query = canonical_query((name, encode_component(value)) for name, value in values.items())
    path = f"/{bucket}/{encode_key(key)}"
    host = base.partition("://")[2]
    request = canonical_request(
        "GET", path.encode(), query, f"host:{host}\n".encode(), b"host", b"UNSIGNED-PAYLOAD"
    )
    return f"{base}{path}?{query.decode('ascii')}&X-Amz-Signature={signer.sign(request)}"
