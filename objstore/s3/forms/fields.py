"""Conversion of the fields of a browser form upload into the equivalent request (s3 rules 2.6.2, 2.6.8).

A form carries in fields what other uploads carry in the path and headers. After the conversion, authorization, header validation
and object metadata need to handle only one kind of request.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

import msgspec

from objstore.model.errors import KeyTooLong
from objstore.model.limits import KEY_BYTES_MAX
from objstore.model.names import ObjectKey
from objstore.s3.request import Headers, S3Request
from objstore.s3.signature import SIGNATURE_FIELDS
from objstore.s3.syntax.arguments import invalid_argument

__all__ = ["lowered", "meant_by_form", "with_file_name"]

_FILE_NAME: Final = "${filename}"
_HEADERS: Final = frozenset(
    {
        *("cache-control", "content-disposition", "content-encoding", "content-language"),
        *("content-md5", "content-type", "expires", "if-match", "if-none-match"),
    }
)
_ABOUT_THE_FORM: Final = re.compile(
    r"content-.*|cache-control|expires|transfer-encoding|x-amz-(?!expected-bucket-owner).*"
)
"""HTTP headers that are dropped, because they describe the form as a whole or may only be given as fields."""


def with_file_name(fields: Mapping[str, str], file_name: str | None) -> Mapping[str, str]:
    """Substitute `${filename}` in the field values, if the file has a name."""
    if file_name is None:
        return fields
    return {
        name: value.replace(_FILE_NAME, file_name) if _FILE_NAME in value else value
        for name, value in fields.items()
    }


def lowered(fields: Mapping[str, str]) -> Mapping[str, str]:
    return {name.lower(): value for name, value in fields.items()}


def meant_by_form(request: S3Request, form: Mapping[str, str]) -> S3Request:
    """Return the request with the key and the headers that the form names; `form` has lower-case names.

    Raises `InvalidArgument` without a key, and `KeyTooLong`.
    """
    return msgspec.structs.replace(
        request, key=_key(form), headers=_headers(request.headers, form), form=form
    )


def _key(form: Mapping[str, str]) -> ObjectKey:
    text = form.get("key", "")
    if not text:
        raise invalid_argument(
            "Bucket POST must contain a field named 'key'.  If it is specified, please check the order of the fields.",
            name="key",
            value="",
        )
    if "\0" in text:
        raise invalid_argument(
            "An object key must not contain a NUL character.", name="key", value=text
        )
    key = text.encode()
    if len(key) > KEY_BYTES_MAX:
        raise KeyTooLong(size=len(key), max_size_allowed=KEY_BYTES_MAX)
    return ObjectKey(key)


def _headers(sent: Headers, form: Mapping[str, str]) -> Headers:
    headers = {
        name: value for name, value in sent.items() if _ABOUT_THE_FORM.fullmatch(name) is None
    }
    for name, value in form.items():
        if name == "acl":
            headers["x-amz-acl"] = value
        elif name in _HEADERS or (name.startswith("x-amz-") and name not in SIGNATURE_FIELDS):
            headers[name] = value
    return headers
