"""Limits on what a command stores. They are checked on the record, so they hold for every format that a request can have."""

from __future__ import annotations

from msgspec.structs import astuple

from objstore.metadata.state_machine.commands import (
    Command,
    CreateUpload,
    PutVersion,
    SetTags,
    UpdateAttributes,
)
from objstore.model.errors import HeaderSectionTooLarge, KeyTooLong
from objstore.model.limits import HEADER_SECTION_BYTES_MAX, KEY_BYTES_MAX
from objstore.model.objects import ObjectVersion, Upload
from objstore.s3.objects.metadata import check_user_metadata
from objstore.s3.objects.tagging import check_object_tags
from objstore.s3.syntax.arguments import invalid_argument

__all__ = ["validate"]


def validate(command: Command) -> None:
    """Raise the S3 error for a key, a header or a tag that PutObject would reject."""
    if isinstance(command, PutVersion):
        _validate_record(command.version)
    elif isinstance(command, CreateUpload):
        _validate_record(command.upload)
    elif isinstance(command, UpdateAttributes):
        check_object_tags(command.tags or (), is_copied=True)
    elif isinstance(command, SetTags) and command.acl is None:
        check_object_tags(command.tags)


def _validate_record(record: ObjectVersion | Upload) -> None:
    key = record.key
    if len(key) > KEY_BYTES_MAX:
        raise KeyTooLong(size=len(key), max_size_allowed=KEY_BYTES_MAX)
    if not key or 0 in key:
        message = "An object key must not be empty or contain a NUL character."
        raise invalid_argument(message, name="key", value=key.decode(errors="replace"))
    # Characters, not bytes: a Latin-1 header that fitted into a request takes more bytes as UTF-8.
    size = len("".join(filter(None, astuple(record.system))))
    if size > HEADER_SECTION_BYTES_MAX or (
        record.encryption is not None and len(record.encryption.context) > HEADER_SECTION_BYTES_MAX
    ):
        raise HeaderSectionTooLarge(max_size_allowed=HEADER_SECTION_BYTES_MAX)
    if record.user:
        check_user_metadata(record.user)
    if record.tags:
        check_object_tags(record.tags, is_copied=True)
