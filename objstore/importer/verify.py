"""Comparison of versions at the source with their copies.

The ETag of a copy proves nothing, because the destination stores whichever ETag a merge names. Its body is always read.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec.structs import replace

from objstore.importer.default_retention import PLACEHOLDER
from objstore.importer.listing import lock_of
from objstore.importer.records import (
    NULL,
    Attributes,
    Claim,
    Difference,
    ItemError,
    Piece,
    Source,
    Version,
)
from objstore.importer.retry import Throttle
from objstore.model.limits import MIB
from objstore.outbound.errors import OutboundError
from objstore.s3.objects.metadata import DEFAULT_CONTENT_TYPE, comparable_text, system_metadata

__all__ = ["Comparer", "Comparison", "Pair", "compare_listings", "explain"]

_LARGE_BYTES: Final = MIB
_SENTENCES: Final[Mapping[Difference, str]] = {
    "missing": "it is missing at the destination",
    "extra": "it is extra: only the destination has it",
    "unverified": "it is unverified: the source denies access to its tags",
}
_NOUNS: Final[Mapping[Difference, str]] = {"lock": "lock (retention or legal hold)"}


class Pair(NamedTuple):
    """A version of either side, its copy, and the differences that the listings show."""

    version: Version
    copy: Version | None
    differences: list[Difference]


class Comparison(NamedTuple):
    """The differences between a version and its copy, and the attributes at the source."""

    differences: list[Difference]
    attributes: Attributes = Attributes()


def explain(differences: Sequence[Difference]) -> str:
    nouns = ", ".join(_NOUNS.get(one, one) for one in differences if one not in _SENTENCES)
    return f"the two sides differ in {nouns}" if nouns else _SENTENCES[differences[0]]


def compare_listings(
    listed: Sequence[Version], present: Sequence[Version], claims: Sequence[Claim], now: int
) -> Iterator[Pair]:
    """Pair the versions of one key. Both listings are oldest first, and `now` is the time of the destination's."""
    there = {version.version_id: version for version in present}
    dates = {claim.version.identity: claim.stored_mtime for claim in claims}
    wanted = {version.version_id for version in listed}
    order = iter([version for version in present if version.version_id in wanted])
    date = 0
    for version in listed:
        date = dates.get(version.identity, max(version.mtime, date + 1))
        copy = there.get(version.version_id)
        if copy is None:
            yield Pair(version, None, ["missing"])
            continue
        checks: dict[Difference, bool] = {
            "content": (version.is_marker, version.size) == (copy.is_marker, copy.size),
            "etag": version.etag in ("", copy.etag),
            # A date in the future is not imported as it is.
            "date": _has_date(copy, min(date, version.mtime), date, now)
            or version.mtime > now + 1000,
            "order": next(order) is copy,
        }
        yield Pair(version, copy, _failed(checks))
    for copy in present:
        if copy.version_id not in wanted:
            yield Pair(copy, None, ["extra"])


def _has_date(copy: Version, earliest: int, expected: int, now: int) -> bool:
    """A null version gets a later date when it replaces another one. A listing shows a future date as the present."""
    if copy.version_id == NULL:
        return copy.mtime // 1000 >= earliest // 1000
    return copy.mtime // 1000 == expected // 1000 or now - 1000 <= copy.mtime < expected


@dataclass(frozen=True, slots=True)
class Comparer:
    """Reads versions from both sides. With `trusts_etags`, a large original is not read if its ETag is the copy's digest."""

    source: Source
    destination: Source
    throttle: Throttle
    trusts_etags: bool

    async def compare(self, pair: Pair, now: int) -> Comparison:
        version, copy, listed = pair
        if copy is None or version.is_marker or "content" in listed:
            return Comparison(listed)
        is_same, original, copied = await self._bodies(version, copy)
        tags, lock = await self._source_tags(version), lock_of(original)
        copied_tags = await self.destination.tags(copy) if copy.tags is None else copy.tags
        checks: dict[Difference, bool] = {
            "content": is_same,
            "metadata": _metadata(original) == _metadata(copied),
            "tags": tags in (None, copied_tags),
            "lock": _is_same_lock(lock, lock_of(copied), now),
            "unverified": tags is not None,
        }
        return Comparison(_failed(checks) + listed, Attributes(tags or "", lock))

    async def _bodies(
        self, version: Version, copy: Version
    ) -> tuple[bool, Mapping[str, str], Mapping[str, str]]:
        """Return whether the bodies are equal, and the headers of both."""
        if self.trusts_etags and version.etag and version.size >= _LARGE_BYTES:
            etag, copied = await self._computed_etag(copy)
            if etag == version.etag:
                return True, (await self.source.describe(version))[0], copied
        digest, original = await self._read(self.source, version, "sha256")
        copied_digest, copied = await self._read(self.destination, copy, "sha256")
        if (
            digest != copied_digest
            and version.etag
            and (await self._computed_etag(copy))[0] == version.etag
        ):
            # This is an error and not a result, so that no repair replaces the only intact body.
            reason = "the source's content does not match its own ETag, but the copy does; check the source"
            raise ItemError(reason, ["content"])
        return digest == copied_digest, original, copied

    async def _computed_etag(self, copy: Version) -> tuple[str, Mapping[str, str]]:
        if "-" not in copy.etag:
            digest, headers = await self._read(self.destination, copy, "md5")
            return digest.hex(), headers
        headers, count = await self.destination.describe(copy)
        whole = hashlib.md5(usedforsecurity=False)
        for number in range(1, count + 1):
            whole.update((await self._read(self.destination, copy, "md5", Piece(number)))[0])
        return f"{whole.hexdigest()}-{count}", headers

    async def _read(
        self, side: Source, version: Version, algorithm: str, piece: Piece | None = None
    ) -> tuple[bytes, Mapping[str, str]]:
        digest = hashlib.new(algorithm, usedforsecurity=False)
        async with side.open(version, piece) as content:
            async for chunk in content.chunks:
                digest.update(chunk)
                await self.throttle.take(len(chunk))
        return digest.digest(), content.headers

    async def _source_tags(self, version: Version) -> str | None:
        try:
            return await self.source.tags(version) if version.tags is None else version.tags
        except OutboundError as error:
            if error.code != "AccessDenied":
                raise
            return None


def _is_same_lock(original: str, copied: str, now: int) -> bool:
    """A retention that has ended counts as none, except for the placeholder that an interrupted import left."""
    if copied.startswith(PLACEHOLDER):
        return copied == original
    return _protection(original, now) == _protection(copied, now)


def _protection(lock: str, now: int) -> tuple[str, str]:
    retention, _, hold = lock.rpartition("/")
    return retention if int(retention.partition("/")[2] or 0) * 1000 > now else "", hold


def _metadata(headers: Mapping[str, str]) -> object:
    """Return the metadata as objstore would store it. Servers differ in defaults, and in how they encode non-ASCII values."""
    system = system_metadata(headers)
    user = {
        name: comparable_text(value)
        for name, value in headers.items()
        if name.startswith("x-amz-meta-")
    }
    return replace(system, content_type=system.content_type or DEFAULT_CONTENT_TYPE), user


def _failed(checks: Mapping[Difference, bool]) -> list[Difference]:
    return [name for name, is_equal in checks.items() if not is_equal]
