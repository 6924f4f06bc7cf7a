"""The setting `strip_leading_slashes`: the key `/a//b` names the object `a/b`, as on MinIO.

Keys are rewritten after authentication and before authorization. A signature therefore covers what the client sent, and a policy
sees the object that the request reaches. As on MinIO, the prefix of an object listing is not rewritten: a client that deletes
everything below `/` must not get the whole bucket.
"""

from __future__ import annotations

import re
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from objstore.model.errors import InvalidArgument
from objstore.model.names import ObjectKey
from objstore.s3.objects.merge import provenance_of
from objstore.s3.operation import Decoder, Operation
from objstore.s3.outputs import ListMultipartUploadsOutput
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request
from objstore.s3.syntax.arguments import invalid_argument

__all__ = ["unreachable_key", "without_leading_slashes"]

_SOURCE: Final = "x-amz-copy-source"
_SLASH: Final = "(?:/|%2[Ff])"
_SOURCE_WITH_SLASH: Final = re.compile(rf"{_SLASH}?[^/%]+{_SLASH}{_SLASH}")


def without_leading_slashes(request: S3Request, row: Operation) -> tuple[S3Request, Operation]:
    """Return the request and the row that the later steps use. Raises `InvalidArgument`."""
    key, headers = request.key, request.headers
    if key is not None and key[:1] == b"/":
        if provenance_of(headers) is not None or not key.strip(b"/"):
            raise unreachable_key(key.decode())
        request = replace(request, key=_stripped(key))
    if _SOURCE in headers and _SOURCE_WITH_SLASH.match(headers[_SOURCE]):
        source = re.sub(f"{_SLASH}+", "/", headers[_SOURCE])
        request = replace(request, headers={**headers, _SOURCE: source})
    if row.name in _BATCHES and row.decode is not None:
        row = replace(row, decode=partial(_BATCHES[row.name], row.decode))
    if row.name == "ListMultipartUploads":
        return _uploads_of_key(request, row)
    return request, row


def unreachable_key(key: str) -> InvalidArgument:
    """Return the error for a key that cannot be rewritten. The source of an import or a replica may have both `/a` and `a`."""
    message = "This key cannot be stored while the setting strip_leading_slashes is on."
    return invalid_argument(message, name="key", value=key)


def _stripped(key: ObjectKey) -> ObjectKey:
    return ObjectKey(re.sub(b"/+", b"/", key)[1:] or key) if key[:1] == b"/" else key


def _uploads_of_key(request: S3Request, row: Operation) -> tuple[S3Request, Operation]:
    """MinIO reads this prefix as a key, and its SDKs look for the same spelling in the result."""
    sent, encode = ObjectKey(request.query.first.get("prefix", "").encode()), row.encode
    if encode is None or (key := _stripped(sent)) == sent or key.endswith(b"/"):
        return request, row

    def as_sent(output: ListMultipartUploadsOutput, request: S3Request) -> Reply:
        uploads = [replace(one, key=sent) for one in output.uploads if one.key == key]
        return encode(replace(output, uploads=uploads), request)

    query = replace(request.query, first={**request.query.first, "prefix": key.decode()})
    return replace(request, query=query), replace(row, encode=as_sent)


def _deletions(decode: Decoder, request: S3Request, document: Any) -> Any:
    batch = decode(request, document)
    entries = tuple(replace(entry, key=_stripped(entry.key)) for entry in batch.entries)
    return replace(batch, entries=entries)


def _merges(decode: Decoder, request: S3Request, document: Any) -> Any:
    return replace(decode(request, document), rejects_leading_slashes=True)


_BATCHES: Final = {"DeleteObjects": _deletions, "MergeVersions": _merges}
