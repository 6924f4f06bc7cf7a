"""Updates of the tags, retention and legal hold of versions that were already imported."""

from __future__ import annotations

from collections.abc import Collection
from urllib.parse import parse_qsl

from objstore.importer.context import Context
from objstore.importer.default_retention import PLACEHOLDER
from objstore.importer.records import Attributes, Claim, Difference, ItemError, Source
from objstore.importer.remote import RemoteBucket
from objstore.model.instant import Instant
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import content_md5
from objstore.s3.syntax.dates import iso_date
from objstore.s3.syntax.xml import document, tag

__all__ = ["update_attributes"]

_NAMES = ("tags", "retention", "legal hold")


async def update_attributes(
    context: Context,
    source: Source,
    destination: RemoteBucket,
    claim: Claim,
    stored_id: str,
    differences: Collection[Difference],
) -> Attributes:
    """Apply what changed at the source since the claim, and return the source's attributes.

    Attributes with known `differences` are applied even if they did not change at the source. Raises `ItemError` if that would
    undo a client's change at the destination.
    """
    try:
        wanted = await source.attributes(claim.version)
    except OutboundError as error:
        if error.code != "AccessDenied" or differences or claim.attributes != Attributes():
            raise
        context.report.warn_of_tags(destination.name)
        return claim.attributes
    if wanted == claim.attributes and not differences:
        return wanted
    copy = claim.version._replace(source_id=stored_id)
    present = await destination.attributes(copy)
    conflicts = []
    for name, before, new, there in zip(
        _NAMES, _fields(claim.attributes), _fields(wanted), _fields(present), strict=True
    ):
        is_known = ("tags" if name == "tags" else "lock") in differences
        if new == there or (new == before and not is_known):
            continue
        if there not in (before, PLACEHOLDER) and not context.options.overwrite:
            conflicts.append(name)
            continue
        if context.options.dry_run:
            continue
        subresource, body = _request(name, new, context.clock.now())
        headers = content_md5(body)
        if subresource == "retention" and there not in ("", PLACEHOLDER):
            headers["x-amz-bypass-governance-retention"] = "true"
        query = {subresource: "", **destination.selector(copy)}
        await destination.client.request(
            "PUT", destination.name, copy.key, query=query, headers=headers, body=body
        )
    if conflicts:
        raise ItemError(
            f"its {' and '.join(conflicts)} changed at the destination; --overwrite applies the source's values"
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
