"""The public access block of a bucket (s3 rule 6.2.3)."""

from __future__ import annotations

from typing import Final

from msgspec.structs import astuple

from objstore.model.errors import MalformedXml, NoSuchPublicAccessBlock
from objstore.model.objects import PublicAccessBlock
from objstore.s3.configurations.kind import ConfigurationKind
from objstore.s3.syntax.xml import Element, tag

__all__ = ["PUBLIC_ACCESS_BLOCK"]

_SETTINGS: Final = (
    "BlockPublicAcls",
    "IgnorePublicAcls",
    "BlockPublicPolicy",
    "RestrictPublicBuckets",
)
"""In the order of the fields of `PublicAccessBlock`."""


def _parse(root: Element) -> PublicAccessBlock:
    """A missing setting is off."""
    root.only(_SETTINGS)
    texts = [root.text_of(name) for name in _SETTINGS]
    values = ["false" if text is None else text.strip().lower() for text in texts]
    if not {"true", "false"}.issuperset(values):
        raise MalformedXml
    return PublicAccessBlock(*(value == "true" for value in values))


def _render(block: PublicAccessBlock) -> str:
    return "".join(map(tag, _SETTINGS, astuple(block)))


PUBLIC_ACCESS_BLOCK: Final = ConfigurationKind(
    subresource="publicAccessBlock",
    root="PublicAccessBlockConfiguration",
    parse=_parse,
    render=_render,
    missing=NoSuchPublicAccessBlock,
    field="public_access_block",
)
