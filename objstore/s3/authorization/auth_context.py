"""The authorization context of a request: the permissions it needs, its resource, and its policy condition keys.

A condition key is looked up only when a condition uses it. If the value is not available yet, such as the object's tags or the
tags in an unread request document, the lookup raises `FactAway`. The caller then fetches the value and evaluates again.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from enum import Enum
from types import MappingProxyType
from typing import Final
from urllib.parse import parse_qsl

import msgspec

from objstore.model.instant import MS_PER_DAY, Instant
from objstore.model.names import CanonicalId
from objstore.model.object_lock import ObjectLock, Retention
from objstore.model.objects import BucketRecord, Tags
from objstore.policy.caller import Caller
from objstore.policy.condition_keys import is_carried_by
from objstore.policy.source_ip import source_ip
from objstore.s3.objects.copy_source import parse_source
from objstore.s3.objects.encryption import CONDITION_HEADERS
from objstore.s3.objects.object_lock import BYPASS_HEADER, date_text, lock_of, status_text
from objstore.s3.operation import Further, Operation, Scope
from objstore.s3.request import S3Request
from objstore.s3.signature import Mechanism
from objstore.s3.signature.timestamps import parse_basic
from objstore.s3.syntax.dates import iso_date

__all__ = [
    "HEAD_TARGET",
    "AuthorizationContext",
    "Fact",
    "FactAway",
    "Signed",
    "action_of",
    "actions_of",
    "resource_of",
]


HEAD_TARGET: Final = "objstore:headtarget"
"""A condition key with `BUCKET/KEY` of a HEAD request, for vended credentials. Clients cannot save a policy with it."""
_SERVICE: Final = Scope.SERVICE


class Fact(Enum):
    """What may have to be fetched before a request can be judged."""

    OBJECT_TAGS = "tags of the object"
    OBJECT_OWNER = "whose the object is"
    OBJECT_VERSION = "the version ID of the object in a snapshot"
    DOCUMENT = "the document of the request"
    ENCRYPTION = "the encryption that the object will get"


class FactAway(Exception):
    """A condition asks for something that is not at hand."""

    def __init__(self, fact: Fact) -> None:
        super().__init__(fact.value)
        self.fact = fact


class Signed(msgspec.Struct, frozen=True, gc=False):
    """How a request was signed."""

    mechanism: Mechanism = Mechanism.ANONYMOUS
    timestamp: bytes = b""
    """`yyyymmddThhmmssZ`; empty where the mechanism has none."""


class AuthorizationContext(msgspec.Struct, frozen=True, gc=False):
    """The properties of a request that authorization rules and policy conditions can inspect."""

    caller: Caller
    operation: Operation
    bucket: BucketRecord | None
    """None where the operation addresses none that exists: the service, or a bucket that is to be made."""
    key: bytes | None
    """None for an operation on the bucket."""
    request: S3Request
    now: Instant
    signed: Signed = Signed()
    peer: str = ""
    """The client's IP address, as `peer_of` returns it; empty for the server's own requests."""
    version_id: str | None = None
    object_tags: Tags | None = None
    object_acl: str | None = None
    """Name of its access control list; None where nobody looked."""
    object_owner: CanonicalId | None = None
    """None where nobody looked."""
    object_version_id: str | None = None
    """Empty if the object is missing; None until it is looked up."""
    request_tags: Tags | None = None
    """Of the document."""
    prefix: str | None = None
    """In place of the listing's, where no listing was asked for."""
    entry_etag: str | None = None
    """The condition of one key of DeleteObjects, which ignores `If-Match`."""
    location: str | None = None
    """`LocationConstraint` of CreateBucket, empty if it has none; None until the document is read."""
    region: str = ""
    """Of the server, for requests that address no existing bucket."""
    request_lock: ObjectLock | None = None
    """The document of PutObjectRetention or PutObjectLegalHold; None until it is read. It overrides lock headers."""
    encryption: Mapping[str, str] | None = MappingProxyType({})
    """The headers that describe the encryption that a write will really get; None until it is looked up."""
    current_tags: Tags | None = None
    """In a read of a snapshot, the tags of the key's current version in the live bucket; None until they are looked up."""
    is_deleted: bool = False
    """Whether that lookup found no current version."""

    def lookup(self, name: str) -> tuple[str, ...] | None:
        """Return the request's values for a lower-case condition key."""
        found = self.caller.facts.get(name)
        if found is not None:
            return found
        if name == "s3:prefix" and self.prefix is not None:
            return (self.prefix,)
        if name != "s3:versionid" and not is_carried_by(name, self.operation.action.lower()):
            return _head_target(self.request) if name == HEAD_TARGET else None
        read = _FACTS.get(name)
        if read is not None:
            value = read(self)
            return None if value is None else (value,)
        group, slash, tag = name.partition("/")
        if slash:
            tags = _TAGS[group](self) if group in _TAGS else ()
            # Tag keys can differ in case only. A second spelling must not hide the first from a Deny.
            return tuple(value for key, value in tags if key.lower() == tag) or None
        if name in _TAG_NAMES:
            return _tag_keys(self)
        if name.startswith("s3:x-amz-"):
            return _header(self, name.removeprefix("s3:"))
        return None


def actions_of(asked: AuthorizationContext) -> list[str]:
    """Return the permissions that the request needs, in lower case (s3 rule 6.3.10)."""
    operation, headers = asked.operation, asked.request.headers
    has_version = asked.version_id is not None
    actions = [((has_version and operation.version_action) or operation.action).lower()]
    for further in operation.further:
        is_needed = not further.headers
        for name in further.headers:
            if name in headers and _asks_for(headers, name):
                is_needed = True
        if is_needed and not further.is_in_document:
            actions.append(action_of(further, has_version=has_version))
    return actions


def _asks_for(headers: Mapping[str, str], name: str) -> bool:
    """Return whether a header needs its permission. A flag that is `false` requests nothing."""
    return name not in _FLAGS or headers[name].lower() != "false"


_FLAGS: Final = (BYPASS_HEADER, "x-amz-bucket-object-lock-enabled")


def action_of(permission: Further, *, has_version: bool) -> str:
    """Return one permission in lower case: another one where the request names a version."""
    is_other = has_version and permission.version_action
    return (permission.version_action if is_other else permission.action).lower()


def resource_of(asked: AuthorizationContext) -> str:
    """Return the ARN of what is addressed."""
    if asked.operation.scope is _SERVICE:
        return "arn:aws:s3:::*"
    name = asked.request.bucket if asked.bucket is None else asked.bucket.name
    if asked.key is None:
        return f"arn:aws:s3:::{name}"
    return f"arn:aws:s3:::{name}/{asked.key.decode('utf-8', 'replace')}"


# --- what conditions ask --------------------------------------------------------------------------------------------


def _header(asked: AuthorizationContext, name: str) -> tuple[str, ...] | None:
    value = asked.request.headers.get(name)
    return None if value is None else (value,)


def _head_target(request: S3Request) -> tuple[str, ...] | None:
    key = (request.key or b"").decode("utf-8", "replace")
    return (f"{request.bucket}/{key}",) if request.method == "HEAD" else None


def _payload_hash(asked: AuthorizationContext) -> str | None:
    """Return `x-amz-content-sha256`. A presigned URL has an unsigned payload without saying so."""
    is_presigned = asked.signed.mechanism in (Mechanism.V4_PRESIGNED, Mechanism.V2_PRESIGNED)
    return "UNSIGNED-PAYLOAD" if is_presigned else asked.request.headers.get("x-amz-content-sha256")


def _of_header(name: str) -> Callable[[AuthorizationContext], str | None]:
    return lambda asked: asked.request.headers.get(name)


def _of_query(name: str) -> Callable[[AuthorizationContext], str | None]:
    return lambda asked: asked.request.query.get(name)


def _age_ms(asked: AuthorizationContext) -> str | None:
    if _is_from_console(asked):
        return "0"
    if asked.signed.mechanism is Mechanism.ANONYMOUS:
        return None
    # Signature Version 2 has no signing time. It counts as older than any limit, or it would bypass a Deny.
    return str(asked.now - (parse_basic(asked.signed.timestamp) or 0))


def _version_id(asked: AuthorizationContext) -> str | None:
    """A read of a snapshot selects a version without naming it, and must not bypass a Deny of that version."""
    operation, bucket = asked.operation, asked.bucket
    if not (operation.version_action or operation.of_source):
        return None
    if asked.version_id is not None or asked.key is None or bucket is None or not bucket.snapshot:
        return asked.version_id
    if asked.object_version_id is None:
        raise FactAway(Fact.OBJECT_VERSION)
    return asked.object_version_id or None


def _if_match(asked: AuthorizationContext) -> str | None:
    if asked.operation.name == "DeleteObjects":
        return asked.entry_etag
    return asked.request.headers.get("if-match")


def _location(asked: AuthorizationContext) -> str | None:
    if asked.location is None:
        raise FactAway(Fact.DOCUMENT)
    return asked.location or None


def _copy_source(asked: AuthorizationContext) -> str | None:
    source = asked.request.headers.get("x-amz-copy-source")
    if source is None or asked.operation.of_source is None:
        return None
    bucket, key, _ = parse_source(source)
    return f"{bucket}/{key.decode()}"


def _of_encryption(name: str) -> Callable[[AuthorizationContext], str | None]:
    def read(asked: AuthorizationContext) -> str | None:
        if asked.encryption is None:
            is_update = asked.operation.name == "UpdateObjectEncryption"
            raise FactAway(Fact.DOCUMENT if is_update else Fact.ENCRYPTION)
        return asked.encryption.get(name)

    return read


def _requested_lock(asked: AuthorizationContext) -> ObjectLock:
    """Return the lock that the request would store. The operations that take a document ignore lock headers."""
    if asked.operation.name not in ("PutObjectRetention", "PutObjectLegalHold"):
        return asked.request_lock or lock_of(asked.request.headers) or ObjectLock()
    if asked.request_lock is None:
        raise FactAway(Fact.DOCUMENT)
    return asked.request_lock


def _legal_hold(asked: AuthorizationContext) -> str | None:
    is_on = _requested_lock(asked).legal_hold
    return None if is_on is None else status_text(is_on)


def _of_retention(
    read: Callable[[Retention, Instant], str],
) -> Callable[[AuthorizationContext], str | None]:
    def value(asked: AuthorizationContext) -> str | None:
        retention = _requested_lock(asked).retention
        return None if retention is None else read(retention, asked.now)

    return value


def _remaining_days(retention: Retention, now: Instant) -> str:
    """Round up, so that a retention cannot exceed a limit by part of a day."""
    return str(-((now - retention.until) // MS_PER_DAY))


def _owner_account(asked: AuthorizationContext) -> str | None:
    if asked.bucket is None:
        return asked.caller.identity.account_id or None
    return asked.bucket.owner_account


_CREATIONS: Final = {
    **dict.fromkeys(("PutObject", "CopyObject", "CompleteMultipartUpload", "PostObject"), "true"),
    **dict.fromkeys(("CreateMultipartUpload", "UploadPart", "UploadPartCopy"), "false"),
}
"""Whether a write makes an object, or only gathers its parts (s3 rule 6.3.9)."""
_AUTH_TYPES: Final = {
    Mechanism.V4_HEADER: ("REST-HEADER", "AWS4-HMAC-SHA256"),
    Mechanism.V4_PRESIGNED: ("REST-QUERY-STRING", "AWS4-HMAC-SHA256"),
    Mechanism.V2_HEADER: ("REST-HEADER", "AWS"),
    Mechanism.V2_PRESIGNED: ("REST-QUERY-STRING", "AWS"),
    Mechanism.ANONYMOUS: (None, None),
}


def _auth_type(asked: AuthorizationContext) -> tuple[str | None, str | None]:
    if asked.signed.mechanism is Mechanism.FORM:
        is_v4 = "x-amz-algorithm" in (asked.request.form or {})
        return "POST", "AWS4-HMAC-SHA256" if is_v4 else "AWS"
    return _AUTH_TYPES[Mechanism.V4_HEADER if _is_from_console(asked) else asked.signed.mechanism]


def _is_from_console(asked: AuthorizationContext) -> bool:
    """Tell whether the console authenticated the caller. Such a request counts as one that was just signed in its headers."""
    return asked.signed.mechanism is Mechanism.ANONYMOUS and not asked.caller.identity.is_anonymous


_FACTS: Final[Mapping[str, Callable[[AuthorizationContext], str | None]]] = {
    "aws:currenttime": lambda asked: iso_date(asked.now),
    "aws:epochtime": lambda asked: str(asked.now // 1000),
    "aws:referer": _of_header("referer"),
    "aws:requestedregion": lambda asked: (
        asked.bucket.region if asked.bucket else asked.region or None
    ),
    "aws:resourceaccount": _owner_account,
    "aws:securetransport": lambda asked: "true" if asked.request.raw.scheme == "https" else "false",
    "aws:sourceip": lambda asked: source_ip(asked.peer),
    "aws:useragent": _of_header("user-agent"),
    "aws:viaawsservice": lambda _: "false",
    "aws:principalisawsservice": lambda _: "false",
    "s3:authtype": lambda asked: _auth_type(asked)[0],
    "s3:delimiter": _of_query("delimiter"),
    "s3:if-match": _if_match,
    "s3:if-none-match": _of_header("if-none-match"),
    "s3:locationconstraint": _location,
    "s3:max-keys": _of_query("max-keys"),
    "s3:object-lock-legal-hold": _legal_hold,
    "s3:object-lock-mode": _of_retention(lambda retention, _: retention.mode.value),
    "s3:object-lock-remaining-retention-days": _of_retention(_remaining_days),
    "s3:object-lock-retain-until-date": _of_retention(
        lambda retention, _: date_text(retention.until)
    ),
    "s3:objectcreationoperation": lambda asked: _CREATIONS.get(asked.operation.name),
    "s3:prefix": _of_query("prefix"),
    "s3:resourceaccount": _owner_account,
    "s3:signatureage": _age_ms,
    "s3:signatureversion": lambda asked: _auth_type(asked)[1],
    "s3:tlsversion": lambda asked: asked.request.raw.tls_version or None,
    "s3:versionid": _version_id,
    "s3:x-amz-content-sha256": _payload_hash,
    "s3:x-amz-copy-source": _copy_source,
    **{f"s3:{name}": _of_encryption(name) for name in CONDITION_HEADERS},
}


def _object_tags(asked: AuthorizationContext) -> Tags:
    if asked.key is None:
        return ()
    if asked.object_tags is None:
        raise FactAway(Fact.OBJECT_TAGS)
    return asked.object_tags


def _bucket_tags(asked: AuthorizationContext) -> Tags:
    return () if asked.bucket is None else asked.bucket.tags


def _request_tags(asked: AuthorizationContext) -> Tags:
    """Return the tags that the request would store. A tagging header that the operation ignores does not count."""
    name, request = asked.operation.name, asked.request
    if name in _TAGS_IN_DOCUMENT or (request.form and request.form.get("tagging")):
        if asked.request_tags is None:
            raise FactAway(Fact.DOCUMENT)
        return asked.request_tags
    is_replaced = request.headers.get("x-amz-tagging-directive") == "REPLACE"
    if name in _TAGS_IN_HEADER or (name == "CopyObject" and is_replaced):
        return tuple(parse_qsl(request.headers.get("x-amz-tagging", ""), keep_blank_values=True))
    return ()


def _tag_keys(asked: AuthorizationContext) -> tuple[str, ...]:
    if asked.operation.name == "UntagResource":
        return tuple(value for name, value in asked.request.query.pairs if name == "tagKeys")
    return tuple(key for key, _ in _request_tags(asked))


_TAGS_IN_DOCUMENT: Final = ("CreateBucket", "PutBucketTagging", "PutObjectTagging", "TagResource")
_TAGS_IN_HEADER: Final = ("CreateMultipartUpload", "PostObject", "PutObject")
_TAGS: Final[Mapping[str, Callable[[AuthorizationContext], Tags]]] = {
    "aws:requesttag": _request_tags,
    "aws:resourcetag": _bucket_tags,
    "s3:buckettag": _bucket_tags,
    "s3:existingobjecttag": _object_tags,
    "s3:requestobjecttag": _request_tags,
}
_TAG_NAMES: Final = ("aws:tagkeys", "s3:requestobjecttagkeys")
