"""Translation of bucket configurations between the JSON of the AWS CLI and S3's XML, whose parsers validate them."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator
from typing import Any, Final

from objstore.s3.syntax.xml import Element, escape_text

__all__ = ["from_json", "to_json", "to_xml", "unique_members"]

_NAME: Final = re.compile(r"[A-Za-z][A-Za-z0-9]{0,63}")
_PLURALS: Final = (
    *("Rules", "Tags", "Transitions", "NoncurrentVersionTransitions", "Events", "FilterRules"),
    *("CORSRules", "AllowedHeaders", "AllowedMethods", "AllowedOrigins", "ExposeHeaders"),
    *("TopicConfigurations", "QueueConfigurations"),
)
_REPEATED: Final = {name: name[:-1] for name in _PLURALS} | {
    "LambdaFunctionConfigurations": "CloudFunctionConfiguration",
    "EncryptionType": "EncryptionType",
}
"""Lists that become a repeated element."""
_WRAPPED: Final = {
    "RoutingRules": "RoutingRule",
    "OptionalFields": "Field",
    "TargetGrants": "Grant",
}
"""Lists that become one element, with the name of its children."""
_RENAMED: Final = {
    ("TopicConfiguration", "TopicArn"): "Topic",
    ("QueueConfiguration", "QueueArn"): "Queue",
    ("CloudFunctionConfiguration", "LambdaFunctionArn"): "CloudFunction",
    ("Filter", "Key"): "S3Key",
    ("Filter", "Tag"): "Tag",
    ("ObjectLockConfiguration", "Rule"): "Rule",
    ("Encryption", "SSES3"): "SSE-S3",
    ("Encryption", "SSEKMS"): "SSE-KMS",
}
"""By parent and member: single elements that have another name, or that are repeated elsewhere."""
_LIST_OF: Final = {element: name for name, element in _REPEATED.items()}
_MEMBER_OF: Final = {(parent, element): name for (parent, name), element in _RENAMED.items()}
_MAY_BE_EMPTY: Final = (
    "Filter",
    "And",
    "Expiration",
    "SimplePrefix",
    "PartitionedPrefix",
    "SSE-S3",
)
_NUMBER_OR_BOOLEAN: Final = re.compile(
    r".*Days.*|Years|Priority|MaxAgeSeconds|ObjectSize.*|NewerNoncurrentVersions"
    r"|.*Public.*|BucketKeyEnabled|IsEnabled|ExpiredObjectDeleteMarker"
)


class _Member(Element, frozen=True, gc=False):
    """An element that raises `ValueError` with the wrong name, where S3 says only that the XML is malformed."""

    def only(self, names: Collection[str]) -> None:
        if self.text:
            raise ValueError(f'"{self.name}" must be an object')
        for child in self.children:
            if child.name not in names:
                known = [
                    _MEMBER_OF.get((self.name, one)) or _LIST_OF.get(one, one) for one in names
                ]
                raise ValueError(
                    f'{self.name} cannot have "{child.name}"; use {", ".join(sorted(known))}'
                )

    def text_of(self, name: str) -> str | None:
        if (child := self.child(name)) and child.children:
            raise ValueError(f'"{name}" must not be an object')
        return super().text_of(name)


def unique_members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """The `object_pairs_hook` that rejects a repeated name."""
    members: dict[str, Any] = {}
    for name, value in pairs:
        if name in members:
            raise ValueError(f'"{name}" appears twice in one JSON object')
        members[name] = value
    return members


def from_json(name: str, value: Any, subject: str) -> Element:
    """Return the element `name`. Raises `ValueError`, which calls the document a `subject` configuration."""
    if value is None:
        raise ValueError(f'"{name}" is null: give it a value or remove it')
    if isinstance(value, list):
        raise ValueError(f'"{name}" must not be a list')  # noqa: TRY004 - a file's content
    if isinstance(value, dict):
        return _Member(name, "", tuple(_children(name, value, subject)))
    return _Member(name, value if isinstance(value, str) else json.dumps(value))


def _children(parent: str, members: dict[str, Any], subject: str) -> Iterator[Element]:
    for name, value in members.items():
        if _NAME.fullmatch(name) is None:
            raise ValueError(f'"{name}" is not part of a {subject} configuration')
        item = _REPEATED.get(name) or _WRAPPED.get(name)
        if item is None or value is None:
            yield from_json(_RENAMED.get((parent, name), name), value, subject)
        elif isinstance(value, list):
            items = tuple(from_json(item, one, subject) for one in value)
            yield from [_Member(name, "", items)] if name in _WRAPPED else items
        else:
            raise ValueError(f'"{name}" must be a list')


def to_json(element: Element) -> Any:
    """Translate a document that this server has rendered."""
    if element.name in _WRAPPED:
        return [to_json(child) for child in element.children]
    if not element.children and element.name not in _MAY_BE_EMPTY:
        return (
            json.loads(element.text) if _NUMBER_OR_BOOLEAN.fullmatch(element.name) else element.text
        )
    members: dict[str, Any] = {}
    for child in element.children:
        single = _MEMBER_OF.get((element.name, child.name))
        if single or child.name not in _LIST_OF:
            members[single or child.name] = to_json(child)
        else:
            members.setdefault(_LIST_OF[child.name], []).append(to_json(child))
    return members


def to_xml(element: Element) -> str:
    inner = escape_text(element.text) + "".join([to_xml(child) for child in element.children])
    return f"<{element.name}>{inner}</{element.name}>"
