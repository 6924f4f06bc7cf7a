"""Comparison of one key at the source and the destination."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence

from objstore.importer.records import Attributes, Claim, Source, Version
from objstore.importer.retry import Throttle
from objstore.importer.transfer import metadata_of
from objstore.s3.metadata import decode_words

__all__ = ["compare_content", "compare_listings"]


def compare_listings(
    listed: Sequence[Version], present: Sequence[Version], claims: Sequence[Claim], now: int
) -> Iterator[tuple[Version, Version | None, str]]:
    """Yield each version of either side, its copy, and their difference, which is empty if there is none."""
    there = {version.version_id: version for version in present}
    dates = {claim.version.identity: claim.stored_mtime for claim in claims}
    wanted = {version.version_id for version in listed}
    order = iter([version for version in present if version.version_id in wanted])
    date = 0
    for version in listed:
        date = dates.get(version.identity, max(version.mtime, date + 1))
        copy = there.get(version.version_id)
        if copy is None:
            yield version, None, "the destination does not have it"
            continue
        checks = {
            "position in the history": next(order) is copy,
            "type": version.is_marker == copy.is_marker,
            "size": version.size == copy.size,
            "ETag": version.etag in ("", copy.etag),
            # A date in the future is not imported as it is.
            "date": version.mtime > now or date // 1000 == copy.mtime // 1000,
            "tags": None in (version.tags, copy.tags) or version.tags == copy.tags,
        }
        yield version, copy, _difference(checks)
    for copy in present:
        if copy.version_id not in wanted:
            yield copy, None, "only the destination has it"


async def compare_content(
    source: Source, destination: Source, version: Version, copy: Version, throttle: Throttle
) -> str:
    """Read a version from both sides, and return the difference."""
    body, metadata, attributes = await _read(source, version, throttle)
    copied_body, copied_metadata, copied_attributes = await _read(destination, copy, throttle)
    is_file = not version.etag
    checks = {
        "body": body == copied_body,
        "metadata": metadata.items() <= copied_metadata.items(),
        "tags": is_file or attributes.tags == copied_attributes.tags,
        "retention or legal hold": is_file or attributes.lock == copied_attributes.lock,
    }
    return _difference(checks)


async def _read(
    side: Source, version: Version, throttle: Throttle
) -> tuple[bytes, dict[str, str], Attributes]:
    digest = hashlib.sha256()
    async with side.open(version) as content:
        async for chunk in content.chunks:
            digest.update(chunk)
            await throttle.take(len(chunk))
    # Servers differ in whether they encode non-ASCII values.
    metadata = {name: decode_words(value) for name, value in metadata_of(content.headers).items()}
    return digest.digest(), metadata, await side.attributes(version)


def _difference(checks: dict[str, bool]) -> str:
    names = [name for name, is_equal in checks.items() if not is_equal]
    return f"the two sides differ in {', '.join(names)}" if names else ""
