"""The translation of MinIO's event rules, quotas and bucket tags. Each function also returns what it has left out. Pure."""

from __future__ import annotations

from collections.abc import Collection

import msgspec
from msgspec.structs import replace

from objstore.importer.records import ItemError
from objstore.model.buckets.notifications import causes_of
from objstore.model.errors import ObjstoreError
from objstore.model.targets import target_name
from objstore.s3.configurations.notification import NOTIFICATION
from objstore.s3.objects.tagging import tag_elements, tag_set_of
from objstore.s3.syntax.xml import Element, decode, document, tag

__all__ = ["translate_notification", "translate_quota", "translate_tags"]


class _Quota(msgspec.Struct):
    quota: int = 0
    size: int = 0
    quotatype: str = ""


def translate_notification(text: bytes, targets: Collection[str]) -> tuple[bytes, list[str]]:
    """Keep the rules whose target the destination has. MinIO permits repeated IDs, which are replaced."""
    root, kept, omissions, rules = decode(text, bytes_max=len(text)), list[Element](), [], None
    for written in root.children:
        arn, rule = written.text_of("Queue") or "", written
        events = [one.text for one in written.children_named("Event")]
        subject = f"the rule for {', '.join(events)} to {arn}"
        if any(one.text_of("Id") == written.text_of("Id") for one in kept):
            rule = replace(rule, children=tuple(one for one in rule.children if one.name != "Id"))
        if target_name(arn) not in targets:
            omissions.append(f"{subject} is left out: the destination has no such target")
            continue
        try:
            rules = NOTIFICATION.parse(replace(root, children=(*kept, rule)))
        except ObjstoreError as error:
            omissions.append(f"{subject} is left out: {error.message}")
            continue
        kept.append(rule)
        if unsent := [one for one in events if not causes_of([one], is_minio=True)]:
            omissions.append(f"{arn} gets no events of the type {', '.join(unsent)}")
    return document(NOTIFICATION.root, NOTIFICATION.render(rules)) if rules else b"", omissions


def translate_quota(text: bytes) -> tuple[bytes, list[str]]:
    try:
        found = msgspec.json.decode(text, type=_Quota)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise ItemError("it is damaged or has an unknown format") from error
    if (size := found.size or found.quota) and found.quotatype == "fifo":
        return b"", [f"the FIFO quota of {size} bytes is left out, so no old object is deleted"]
    return document("QuotaConfiguration", tag("Bytes", str(size))) if size else b"", []


def translate_tags(text: bytes) -> tuple[bytes, list[str]]:
    kept, omissions = "", []
    for one in (decode(text, bytes_max=len(text)).child("TagSet") or Element("")).children:
        try:
            kept += tag_elements(tag_set_of(Element("TagSet", children=(one,))))
        except ObjstoreError as error:
            pair = f"{one.text_of('Key')}={one.text_of('Value')}"
            omissions.append(f"the tag {pair} is left out: {error.message}")
    if not omissions:
        return text, []
    return document("Tagging", f"<TagSet>{kept}</TagSet>") if kept else b"", omissions
