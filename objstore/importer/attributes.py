"""Updates of the tags, retention and legal hold of versions that were already imported."""

from __future__ import annotations

from urllib.parse import parse_qsl

from objstore.importer.records import Attributes, Claim, ItemError, Source
from objstore.importer.remote import RemoteBucket
from objstore.model.instant import Instant
from objstore.outbound.s3 import content_md5
from objstore.s3.dates import iso_date
from objstore.s3.xml import document, tag

__all__ = ["update_attributes"]

_NAMES = ("tags", "retention", "legal hold")


async def update_attributes(
    source: Source,
    destination: RemoteBucket,
    claim: Claim,
    now: Instant,
    *,
    stored_id: str,
    overwrite: bool,
) -> Attributes:
    """Apply what changed at the source since the claim, and return the source's attributes.

    Raises `ItemError` if a client has changed the same attribute at the destination.
    """
    wanted = await source.attributes(claim.version)
    if wanted == claim.attributes:
        return wanted
    copy = claim.version._replace(source_id=stored_id)
    present = await destination.attributes(copy)
    conflicts = []
    for name, before, new, there in zip(
        _NAMES, _fields(claim.attributes), _fields(wanted), _fields(present), strict=True
    ):
        if new in (before, there):
            continue
        if there != before and not overwrite:
            conflicts.append(name)
            continue
        subresource, body = _request(name, new, now)
        headers = content_md5(body)
        if subresource == "retention" and there:
            headers["x-amz-bypass-governance-retention"] = "true"
        query = {subresource: "", **destination.selector(copy)}
        await destination.client.request(
            "PUT", destination.name, copy.key, query=query, headers=headers, body=body
        )
    if conflicts:
        raise ItemError(
            f"its {' and '.join(conflicts)} changed on both sides; --overwrite applies the source's values"
        )
    return wanted


def _fields(attributes: Attributes) -> tuple[str, str, str]:
    retention, _, hold = attributes.lock.rpartition("/")
    return attributes.tags, retention.strip("/"), hold


def _request(name: str, value: str, now: Instant) -> tuple[str, bytes]:
    if name == "tags":
        pairs = parse_qsl(value, keep_blank_values=True)
        tags = "".join(f"<Tag>{tag('Key', key)}{tag('Value', text)}</Tag>" for key, text in pairs)
        return "tagging", document("Tagging", f"<TagSet>{tags}</TagSet>")
    if name == "legal hold":
        return "legal-hold", document("LegalHold", tag("Status", value or "OFF"))
    mode, _, seconds = value.partition("/")
    until = Instant(int(seconds or 0) * 1000)
    # A date in the past cannot be set, and protects as little as no retention.
    rule = tag("Mode", mode) + tag("RetainUntilDate", iso_date(until)) if until > now else ""
    return "retention", document("Retention", rule)
