"""Descriptor of a kind of bucket configuration, with the decoder and encoder of its Get, Put and Delete operations."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Generic, NoReturn, TypeVar

from msgspec import Struct

from objstore.model.errors import InvalidArgument, InvariantError, NotFound, check
from objstore.model.limits import CONFIGURATION_VALUE_CHARACTERS_MAX
from objstore.model.objects import BucketRecord
from objstore.model.versioned import RecordCodec
from objstore.s3.decode.address import document_of
from objstore.s3.encode.documents import xml_reply
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request
from objstore.s3.syntax.xml import Element

__all__ = ["Configuration", "ConfigurationKind"]

T = TypeVar("T")


def _no_document(_: object) -> NoReturn:
    raise InvariantError("this configuration has no XML form")


class ConfigurationKind(Struct, Generic[T], frozen=True, kw_only=True):
    """A bucket configuration whose parsed value has the type `T`.

    A new kind is stored in control-store items of its own. It needs a `codec`, and `?subresource` in `objstore.model.features`.
    """

    subresource: str
    """Selects the rows of the operations table, which give the permissions, body limit and status codes."""
    root: str = ""
    """Name of the XML document's root element. A kind that only the admin API uses has no document."""
    parse: Callable[[Element], T | None] = _no_document
    """Reads and checks the root element. None means that the document removes the configuration."""
    render: Callable[[T], str] = _no_document
    """Returns the XML content of the root element."""
    missing: type[NotFound] | str = ""
    """What Get returns for a bucket without the configuration: an error, or the XML content of the root element."""
    validate: Callable[[T, BucketRecord], None] | None = None
    """Raises if the value conflicts with the bucket's other settings."""
    codec: RecordCodec[T] | None = None
    field: str = ""
    """The `BucketRecord` field of a kind that predates separate items. It holds the value, encoded if there is a `codec`."""
    setting: str = ""
    """The `BucketSettings` field of a kind that the catalog enforces."""
    to_setting: Callable[[T], object] = lambda value: value
    """Returns the part of a value that the catalog needs."""
    consumers: Callable[[T], Iterable[str]] | None = None
    """Returns the names of the change log cursors that a value needs (`objstore.jobs.events.change_consumer`)."""

    @property
    def reaches_catalog(self) -> bool:
        """Whether a change of the configuration is a new revision of `BucketSettings`."""
        return bool(self.setting or self.consumers)

    def __post_init__(self) -> None:
        check(bool(self.field or self.codec), f"?{self.subresource} has no storage")
        check(not (self.field and self.setting), f"the setting ?{self.subresource} needs items")

    def decode(self, request: S3Request, document: Element | None) -> Configuration:
        """Decode a Get, Put or Delete request. Only a Put has a value."""
        if request.method != "PUT":
            return Configuration(self, None)
        return Configuration(self, self.read(document_of(document, self.root)))

    def read(self, root: Element) -> T | None:
        _check_lengths(root)
        return self.parse(root)

    def encode(self, value: T | None, request: S3Request) -> Reply:
        """Encode the response to Get. Raises `missing`."""
        if value is not None:
            return xml_reply(self.root, self.render(value))
        if isinstance(self.missing, str):
            return xml_reply(self.root, self.missing)
        raise self.missing(bucket_name=request.bucket or "")


def _check_lengths(element: Element) -> None:
    """Bound every value before a parser sees it. Most elements have a lower limit of their own."""
    if len(element.text) > CONFIGURATION_VALUE_CHARACTERS_MAX:
        raise InvalidArgument(
            f"{element.name[:64]} must not be longer than {CONFIGURATION_VALUE_CHARACTERS_MAX:,} characters.",
            argument_name=element.name[:64],
        )
    for child in element.children:
        _check_lengths(child)


class Configuration(Struct, frozen=True, gc=False):
    """Input of the generic handlers."""

    kind: ConfigurationKind[Any]
    value: Any
