"""Recognition of repeated request heads for the fast path: a head is parsed once, and similar ones are matched against it.

Little changes between two requests of one client: the key, the time, the signature, and for an upload the length and hash of the
body. `learn` parses a head normally and splits it at these fields. A head that differs nowhere else has the same meaning except
for the key, so only its signature remains to be verified.

Neither learning nor matching rejects a request. Anything unusual, invalid or expired yields None and goes to the full pipeline,
which finds and reports the error.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from struct import Struct
from typing import Any, Final, NamedTuple

from objstore.model.errors import ObjstoreError
from objstore.model.instant import Instant
from objstore.model.limits import KEY_BYTES_MAX
from objstore.model.names import BucketName, ObjectKey
from objstore.s3.hosts import HostNames
from objstore.s3.inputs import GetObjectInput, PutObjectInput
from objstore.s3.operation import Operation
from objstore.s3.request import RawRequest, S3Request, Transport
from objstore.s3.resolve import resolve
from objstore.s3.signature import (
    Authenticated,
    Authenticator,
    Mechanism,
    PayloadMode,
    SignedForm,
    SignedParts,
)
from objstore.s3.signature.repeated import DATE, KEY, PAYLOAD, SIGNATURE
from objstore.s3.target import parse_target

__all__ = ["HEAD_BYTES_MAX", "Meaning", "Recognised", "RepeatedHead", "learn"]

_REQUEST_LINE: Final = re.compile(rb"(GET|HEAD|PUT) ([!->@-~]+)(?:\?([!-~]*))? HTTP/1\.1\r\n")
_HEADER_LINE: Final = re.compile(rb"([A-Za-z0-9-]+): ?([!-~](?:[ -~]*[!-~])?)\r\n")
_END: Final = b"\r\n"
_SIGNATURE_OF: Final = re.compile(rb"Signature=([0-9a-f]{64})")
_KEY: Final = re.compile(rb"[A-Za-z0-9\-._~][A-Za-z0-9\-._~/]*")
"""Keys that stand in a target as they are, and cannot be taken for a part of what is before them."""
_PREFIX: Final = re.compile(rb"/(?:[a-z0-9.-]+/)?")
_UUID: Final = re.compile(rb"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_SHA256: Final = re.compile(rb"[0-9a-f]{64}")
HEAD_BYTES_MAX: Final = 4096
"""Longer heads are not worth the memory of each connection that remembers them."""
_DIGITS_MAX: Final = 19

_LENGTH: Final = b"content-length"
_ATTEMPT: Final = b"amz-sdk-invocation-id"
"""SDKs number their calls; nothing follows from it."""
_TELLING: Final = re.compile(
    rb"connection|expect|trailer|transfer-encoding|upgrade|content-md5"
    rb"|x-amz-(?:checksum-(?!mode)|trailer|sdk-checksum|decoded-content-length"
    rb"|expected-bucket-owner|security-token).*"
)
"""Names of headers that say more about connection, body or caller than a recognised head is judged by."""
_FORMS: Final = {PAYLOAD: _SHA256, _ATTEMPT: _UUID}
"""What may stand in a field that nothing else is compared with. A line end in it would be another header to everybody else on
the way, even where it is signed."""
_KEPT_ALIVE: Final = (b"connection", b"keep-alive")


class Recognised(NamedTuple):
    """What is new in a head that was recognised."""

    key: ObjectKey
    sha256: bytes
    """Of the body, in hex, where the client signed it; else empty."""


class Meaning(NamedTuple):
    """What a head asks for. Keys in it are those of the head that was learnt."""

    request: S3Request
    operation: Operation
    typed: Any
    """The decoded input."""
    access_key: str


class _Span(NamedTuple):
    """Where a field stands in the head that was learnt."""

    field: bytes
    start: int
    end: int


class RepeatedHead:
    """One head, cut where the next one may differ."""

    __slots__ = (
        "_cut",
        "_form",
        "_forms",
        "_length_at",
        "_literals",
        "_payload_at",
        "_start",
        "bucket",
        "meaning",
    )

    def __init__(
        self, head: bytes, spans: Sequence[_Span], form: SignedForm, meaning: Meaning
    ) -> None:
        """Cut a head at the spans, the first of which is the key."""
        self.meaning = meaning
        self._form = form
        request = meaning.request
        self.bucket = BucketName(request.bucket or "")
        self._start = head[: spans[0].start]
        pattern = "="
        position = spans[0].end
        for _, start, end in spans[1:]:
            pattern += f"{start - position}s{end - start}s"
            position = end
        self._cut = Struct(f"{pattern}{len(head) - position}s")
        self._literals = self._cut.unpack_from(head, spans[0].end)[::2]
        places = {span.field: place for place, span in enumerate(spans)}
        self._payload_at = places.get(PAYLOAD)
        self._length_at = places.get(_LENGTH)
        self._forms = [(places[field], form) for field, form in _FORMS.items() if field in places]

    @property
    def shape(self) -> tuple[object, ...]:
        """What two heads have in common that recognise the same requests.

        The transport is part of it: the same bytes mean something else on a connection with another peer or TLS version.
        """
        raw = self.meaning.request.raw
        return self._start, self._cut.format, self._literals, raw.scheme, raw.tls_version

    def recognise(self, data: bytes, end: int, *, now: Instant) -> Recognised | None:
        """Read a request whose head ends at `end`; None unless the head is this one again, rightly signed, and the body whole."""
        start = len(self._start)
        key_end = end - self._cut.size
        if key_end <= start or not data.startswith(self._start):
            return None
        pieces = self._cut.unpack_from(data, key_end)
        if pieces[::2] != self._literals:
            return None
        key = data[start:key_end]
        if _KEY.fullmatch(key) is None or len(key) > KEY_BYTES_MAX:
            return None
        fields = (key, *pieces[1::2])
        for place, form in self._forms:
            if form.fullmatch(fields[place]) is None:
                return None
        length = b"0" if self._length_at is None else fields[self._length_at]
        if not _is_length(length, len(data) - end) or not self._form.is_proven(fields, now=now):
            return None
        return Recognised(
            ObjectKey(key), b"" if self._payload_at is None else fields[self._payload_at]
        )


def learn(
    head: bytes,
    *,
    body_bytes: int,
    transport: Transport,
    authenticator: Authenticator,
    names: HostNames,
    now: Instant,
) -> RepeatedHead | None:
    """Read a whole head, its empty line included; None where it is not plain enough to be recognised again.

    `body_bytes` came with it: the rest of a body that comes later could not be answered in one go.
    """
    line = _REQUEST_LINE.match(head)
    if line is None or len(head) > HEAD_BYTES_MAX:
        return None
    found = _headers(head, line.end())
    if found is None:
        return None
    headers, spans = found
    length = dict(headers).get(_LENGTH, b"" if line[1] == b"PUT" else b"0")
    if not _is_length(length, body_bytes):
        return None
    method, path, query = line.groups(b"")
    raw = RawRequest(method.decode("ascii"), path, query, headers, *transport)
    try:
        request = parse_target(raw, names)
        operation = resolve(request)
        key = request.key or b""
        prefix = path[: len(path) - len(key)]
        if not key or not path.endswith(key) or _PREFIX.fullmatch(prefix) is None:
            return None
        proof = authenticator.authenticate(SignedParts(raw.method, path, query, headers), now=now)
        if not isinstance(proof, Authenticated) or proof.mechanism is not Mechanism.V4_HEADER:
            return None
        if proof.payload.mode.is_chunked or operation.decode is None:
            return None
        typed = operation.decode(request, None)
    except ObjstoreError:
        return None
    if not (_is_plain(operation, typed) and _is_usual(spans, proof)):
        return None
    spans.insert(0, _Span(KEY, line.end(2) - len(key), line.end(2)))
    parts = SignedParts(raw.method, prefix, query, headers)
    form = authenticator.form_of(parts, [span.field for span in spans])
    if not form.is_proven([head[span.start : span.end] for span in spans], now=now):
        return None  # signed in another spelling than it came in: so will be the next ones
    return RepeatedHead(head, spans, form, Meaning(request, operation, typed, proof.access_key))


def _is_length(text: bytes, size: int) -> bool:
    """Tell whether a Content-Length is this one. A PUT must have one (s3 rule 1.6.2), which the empty text stands for."""
    return text.isdigit() and len(text) <= _DIGITS_MAX and int(text) == size


def _headers(head: bytes, start: int) -> tuple[list[tuple[bytes, bytes]], list[_Span]] | None:
    """Return headers and what changes in them; None where one is repeated, folded or telling, or no host is named."""
    headers: dict[bytes, bytes] = {}
    spans = []
    position = start
    while head[position:] != _END:
        line = _HEADER_LINE.match(head, position)
        if line is None:
            return None
        name, value = line[1].lower(), line[2]
        is_telling = _TELLING.fullmatch(name) and (name, value.lower()) != _KEPT_ALIVE
        if is_telling or name in headers:
            return None
        headers[name] = value
        span = _span(name, value, line.start(2))
        if span is not None:
            spans.append(span)
        position = line.end()
    return (list(headers.items()), spans) if b"host" in headers else None


def _span(name: bytes, value: bytes, start: int) -> _Span | None:
    """Return the part of a header that changes from request to request."""
    if name == b"authorization":
        signature = _SIGNATURE_OF.search(value)
        if signature is None:
            return None
        return _Span(SIGNATURE, start + signature.start(1), start + signature.end(1))
    is_field = name in (DATE, _LENGTH, _ATTEMPT) or (name == PAYLOAD and _SHA256.fullmatch(value))
    return _Span(name, start, start + len(value)) if is_field else None


def _is_usual(spans: Sequence[_Span], proof: Authenticated) -> bool:
    """Tell whether time and hash stand where they are looked for: what is not a field would be taken for the same each time."""
    fields = {span.field for span in spans}
    is_hashed = PAYLOAD in fields or proof.payload.mode is PayloadMode.UNSIGNED
    return is_hashed and DATE in fields


def _is_plain(operation: Operation, typed: Any) -> bool:
    """Tell whether a request asks for a whole current object, or writes one without conditions."""
    if operation.name in ("GetObject", "HeadObject"):
        plain = GetObjectInput(typed.bucket, typed.key, wants_checksum=typed.wants_checksum)
        return bool(typed == plain)
    if operation.name == "PutObject":
        return bool(typed == PutObjectInput(typed.bucket, typed.key, typed.new))
    return False
