"""`target test` for one destination: the requests of replication, in forms that store no object."""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from objstore.bucket_replication import extras
from objstore.bucket_replication.detection import Store, detect_store
from objstore.bucket_replication.negotiation import Negotiation
from objstore.bucket_replication.transfer import VERSION_HEADER
from objstore.bucket_replication.writer import is_outage
from objstore.model.encryption import EncryptionMode
from objstore.model.instant import Instant
from objstore.model.merge import Provenance
from objstore.model.names import VersionId
from objstore.model.targets import Target
from objstore.outbound.errors import OutboundError
from objstore.outbound.fallbacks import Extra
from objstore.outbound.rejections import is_denied
from objstore.outbound.s3 import S3Client, content_md5
from objstore.s3.objects.encryption import ALGORITHMS, SSE_HEADER
from objstore.s3.objects.merge import merge_headers
from objstore.s3.objects.object_lock import LEGAL_HOLD_HEADER, MODE_HEADER, UNTIL_HEADER, date_text

__all__ = ["Plan", "Trial"]

_NAME: Final = ".objstore-target-test-"
_RETENTION_MS: Final = 3_600_000


class Plan(NamedTuple):
    """What a rule will send to a destination bucket."""

    remote: str
    own_id: bytes | None = None
    """The host ID of this store, if the source bucket has the same name."""
    prefix: str = ""
    markers: bool = True
    storage_class: str = ""
    kms_key_id: str = ""
    encryption: EncryptionMode | None = None
    """The default of the source bucket."""
    has_lock: bool | None = None
    """None if there is no source bucket yet."""


class Trial:
    """`run` raises `OutboundError` if ordinary objects would fail. `warnings` has what only some objects lose or fail on."""

    def __init__(self, client: S3Client, target: Target, plan: Plan, now: Instant) -> None:
        self.warnings: list[str] = []
        self._client, self._target, self._plan, self._now = client, target, plan, now
        self._key = f"{plan.prefix}{_NAME}{secrets.token_hex(8)}".encode()

    async def run(self) -> None:
        client, plan = self._client, self._plan
        store = await detect_store(client, plan.remote, self._target.name, plan.own_id)
        is_site = store.kind == "objstore"
        may_drop = () if is_site else self._target.listed("may_drop")
        negotiation = Negotiation(client, plan.remote, may_drop, is_minio=store.is_minio)
        common = self._common_headers(store)
        common = extras.without(common, await self._try(negotiation, common))
        await self._send_part(common)
        for subject, headers, is_needed in self._samples():
            try:
                await self._try(negotiation, common | headers)
            except OutboundError as error:
                if is_needed or error.retryable or is_outage(error):
                    raise _about(f"objects with {subject} will fail", error) from error
                self.warnings.append(f"objects with {subject} will fail: {error}")
        if not is_site:
            await self._read()
        if store.kind == "s3":
            await self._check_deletion(store)

    def _common_headers(self, store: Store) -> dict[str, str]:
        plan, headers = self._plan, {}
        if store.kind == "objstore":
            version_id = VersionId(secrets.token_hex(16))
            headers = merge_headers(Provenance(version_id, self._now, "0" * 32, is_replica=True))
        if plan.storage_class not in {"", "STANDARD"}:
            headers[extras.CLASS_HEADER] = plan.storage_class
        return headers | (self._encrypted(plan.encryption) if plan.encryption else {})

    def _encrypted(self, mode: EncryptionMode) -> dict[str, str]:
        headers = {SSE_HEADER: ALGORITHMS[mode]}
        if mode is EncryptionMode.KMS and self._plan.kms_key_id:
            headers[f"{SSE_HEADER}-aws-kms-key-id"] = self._plan.kms_key_id
        return headers

    def _samples(self) -> Iterator[tuple[str, dict[str, str], bool]]:
        """Yield the attributes that objects may have, their headers, and whether the source bucket depends on them."""
        plan = self._plan
        yield "tags", {extras.TAGS_HEADER: "objstore=test"}, False
        yield "a website redirect", {extras.REDIRECT_HEADER: "/"}, False
        if plan.encryption is None and plan.kms_key_id:
            yield "SSE-KMS", self._encrypted(EncryptionMode.KMS), True
        elif plan.encryption is None:
            yield "SSE-S3", self._encrypted(EncryptionMode.S3), False
        if plan.has_lock is not False:
            until = date_text(Instant(self._now + _RETENTION_MS))
            retention = {MODE_HEADER: "GOVERNANCE", UNTIL_HEADER: until}
            yield "a retention", retention, bool(plan.has_lock)
            yield "a legal hold", {LEGAL_HOLD_HEADER: "ON"}, False

    async def _try(self, negotiation: Negotiation, headers: Mapping[str, str]) -> list[Extra]:
        omitted = await negotiation.trial(self._key, headers)
        for extra in omitted:
            if (
                warning := f"the destination rejects {extra.name}, so {extra.effect}"
            ) not in self.warnings:
                self.warnings.append(warning)
        return list(omitted)

    async def _send_part(self, headers: Mapping[str, str]) -> None:
        client, where = self._client, (self._plan.remote, self._key)
        upload_id, _ = await client.create_upload(*where, headers)
        try:
            await client.upload_part(*where, upload_id, 1, b"test", content_md5(b"test"))
        finally:
            try:
                await client.abort_upload(*where, upload_id)
            except OutboundError as error:
                self.warnings.append(f"unfinished uploads stay, also those of this test: {error}")

    async def _read(self) -> None:
        try:
            await self._client.request("HEAD", self._plan.remote, self._key)
        except OutboundError as error:
            if is_denied(error):
                self.warnings.append(f"the keys may not read or list, so {extras.READS.effect}")
            elif error.status != 404:
                raise

    async def _check_deletion(self, store: Store) -> None:
        """Delete a key that does not exist. A versioned bucket creates a delete marker, which is then removed."""
        request, where = self._client.request, (self._plan.remote, self._key)
        if not store.is_versioned:
            verb = "may have" if store.is_versioned is None else "has"
            self.warnings.append(
                f"the destination {verb} no versioning, so a replica replaces the previous one permanently"
            )
        if not self._plan.markers:
            return
        try:
            response = await request("DELETE", *where)
        except OutboundError as error:
            if error.status == 404:
                return
            raise _about("delete markers will fail", error) from error
        if marker := response.headers.get(VERSION_HEADER):
            try:
                await request("DELETE", *where, query={"versionId": marker})
            except OutboundError:
                self.warnings.append(f"the test has left a delete marker for {self._key.decode()}")


def _about(subject: str, error: OutboundError) -> OutboundError:
    return OutboundError(f"{subject}: {error}", retryable=error.retryable)
