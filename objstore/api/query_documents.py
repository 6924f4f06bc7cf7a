"""XML result and error documents of IAM and STS, rendered from nested values (s3 rules 7.1.3 and 7.1.4)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from objstore.iam.errors import QueryRefusal
from objstore.model.errors import ObjstoreError
from objstore.s3.errors import error_code
from objstore.s3.reply import Reply
from objstore.s3.xml import escape_text

__all__ = ["NAMESPACES", "refusal", "result"]

NAMESPACES: Final = {
    "iam": "https://iam.amazonaws.com/doc/2010-05-08/",
    "sts": "https://sts.amazonaws.com/doc/2011-06-15/",
}
_TYPE: Final = (b"Content-Type", b"text/xml")
_CODES: Final = {
    "InvalidAccessKeyId": "InvalidClientTokenId",
    "AuthorizationHeaderMalformed": "IncompleteSignature",
}
"""What S3 calls otherwise."""
_OURS: Final = 500
_EMPTY_RESULTS: Final = frozenset({"UpdateRole"})
"""Actions whose result is there with nothing in it; the parser of boto3 ends without."""


def result(service: str, action: str, answer: Mapping[str, Any], request_id: str) -> Reply:
    """Return the answer to an action that was done."""
    inner = _elements(answer)
    shown = f"<{action}Result>{inner}</{action}Result>" if inner or action in _EMPTY_RESULTS else ""
    text = (
        f'<{action}Response xmlns="{NAMESPACES[service]}">{shown}'
        f"<ResponseMetadata><RequestId>{request_id}</RequestId></ResponseMetadata></{action}Response>"
    )
    return Reply(200, [_TYPE], text.encode())


def refusal(service: str, error: ObjstoreError, request_id: str) -> Reply:
    """Return the answer to an action that was refused."""
    if isinstance(error, QueryRefusal):
        code, status, message = error.code, error.status, error.message
    else:
        row = error_code(error)
        code, status = _CODES.get(row.code, row.code), row.status
        message = row.message if row.is_internal else error.message or row.message
    side = "Sender" if status < _OURS else "Receiver"
    text = (
        f'<ErrorResponse xmlns="{NAMESPACES[service]}"><Error><Type>{side}</Type><Code>{code}</Code>'
        f"<Message>{escape_text(message)}</Message></Error><RequestId>{request_id}</RequestId></ErrorResponse>"
    )
    return Reply(status, [_TYPE], text.encode())


def _elements(members: Mapping[str, Any]) -> str:
    """Write elements; a tuple is one element many times, a list has its members in one."""
    return "".join(
        f"<{name}>{_content(one)}</{name}>"
        for name, value in members.items()
        for one in (value if isinstance(value, tuple) else (value,))
    )


def _content(value: Any) -> str:
    if isinstance(value, Mapping):
        return _elements(value)
    if isinstance(value, list):
        return "".join(f"<member>{_content(member)}</member>" for member in value)
    if isinstance(value, bool):
        return "true" if value else "false"
    return escape_text(str(value))
