"""The translation of a source's lifecycle rules. It leaves out actions and whole rules, but never part of a filter. Pure."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from objstore.model.errors import ObjstoreError
from objstore.model.lifecycle.rules import Rule
from objstore.s3.configurations.lifecycle import LIFECYCLE
from objstore.s3.configurations.lifecycle_parser import parse_lifecycle
from objstore.s3.syntax.xml import Element, decode, document

__all__ = ["rules_of", "translate_lifecycle"]

_MINIO_ACTIONS: Final = (
    *("AllVersionsExpiration", "DelMarkerExpiration", "ExpiredObjectAllVersions"),
    *("Transition", "NoncurrentVersionTransition"),
)
"""A transition on MinIO names a remote tier, even if the tier has the name of a storage class."""


def translate_lifecycle(text: bytes, *, is_minio: bool) -> tuple[bytes, list[str]]:
    """Return the configuration, which is empty if no rule is left, and what was left out. Raises `ObjstoreError`."""
    root, rules, omissions = decode(text, bytes_max=len(text)), [], []
    for number, written in enumerate(root.children_named("Rule"), 1):
        name = written.text_of("ID") or number
        removed: list[str] = []
        rule = _from_minio(written, removed) if is_minio else written
        omissions += [f"rule {name}: MinIO's {action} is left out" for action in removed]
        try:
            parse_lifecycle(replace(root, children=(rule,)))
        except ObjstoreError as error:
            omissions.append(f"rule {name} is left out: {error.message.removesuffix(' (rule 1)')}")
        else:
            rules.append(rule)
    if not rules:
        return b"", omissions
    lifecycle = parse_lifecycle(replace(root, children=tuple(rules)))
    return document(LIFECYCLE.root, LIFECYCLE.render(lifecycle)), omissions


def rules_of(text: bytes) -> tuple[Rule, ...]:
    """Return the rules of a valid or empty configuration."""
    return parse_lifecycle(decode(text, bytes_max=len(text))).rules if text else ()


def _from_minio(element: Element, removed: list[str]) -> Element:
    """Rewrite an element in AWS syntax, and add the names of the actions that have none to `removed`."""
    removed += [
        one.name for one in element.children if one.name in _MINIO_ACTIONS and one.text != "false"
    ]
    children = [
        _from_minio(one, removed) for one in element.children if one.name not in _MINIO_ACTIONS
    ]
    names = {child.name for child in children}
    if element.name == "Rule" and names.isdisjoint(("Filter", "Prefix")):
        children.append(Element("Filter"))
    elif element.name == "Filter" and len(children) > 1:
        children = [Element("And", children=tuple(children))]
    elif element.name == "Expiration" and names & {"Days", "Date"}:
        children = [child for child in children if child.name != "ExpiredObjectDeleteMarker"]
    return replace(element, children=tuple(children))
