"""A stand-in for the public clouds: one bucket without versions, and switches for the parts of S3 that they lack."""

from __future__ import annotations

import hashlib
import re
import threading
import uuid
from collections.abc import Callable
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple, Self
from urllib.parse import parse_qsl, quote, unquote
from xml.sax.saxutils import escape

__all__ = ["B2", "R2", "WASABI", "CloudStore", "Habits", "Reply", "Request", "rejection"]

_SSE, _LOCK = "x-amz-server-side-encryption", "x-amz-object-lock"
_REDIRECT, _CLASS = "x-amz-website-redirect-location", "x-amz-storage-class"
_KEPT = ("content-type", "x-amz-meta-", _SSE, _LOCK, _REDIRECT, _CLASS)
_PARAMETERS = {"list-type", "prefix", "max-keys", "encoding-type", "uploads", "uploadId"}


class Request(NamedTuple):
    method: str
    bucket: str
    key: str
    query: dict[str, str]
    headers: dict[str, str]
    body: bytes


class Reply(NamedTuple):
    status: int = 200
    body: bytes | str = b""
    headers: dict[str, str] = {}  # noqa: RUF012 - never changed


def rejection(status: int, code: str, message: str = "No") -> Reply:
    return Reply(status, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>")


@dataclass(frozen=True)
class Habits:
    """Headers are given as prefixes of `NAME: VALUE`."""

    rejected: tuple[str, ...] = ()
    ignored: tuple[str, ...] = ()
    status: int = 501
    """Of a rejected header."""
    names_header: bool = True
    rejects_parameters: bool = False
    needs_equal_parts: bool = False
    needs_consecutive_parts: bool = False


R2 = Habits(
    rejected=("x-amz-tagging", _SSE, _LOCK, _REDIRECT, f"{_CLASS}: GLACIER"),
    rejects_parameters=True,
    needs_equal_parts=True,
)
B2 = Habits(
    rejected=("x-amz-tagging", "x-amz-checksum", f"{_SSE}: aws:kms", _REDIRECT),
    status=400,
    needs_consecutive_parts=True,
)
WASABI = Habits(ignored=(_SSE, _CLASS))


@dataclass
class _Object:
    headers: dict[str, str]
    body: bytes = b""
    parts: dict[int, bytes] = field(default_factory=dict)


class CloudStore(ThreadingHTTPServer):
    """It serves any bucket name, and checks no signatures."""

    access_key = secret_key = "unchecked"
    request_queue_size = 64

    def __init__(self, habits: Habits) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.endpoint_url = f"http://127.0.0.1:{self.server_port}"
        self.habits = habits
        self.objects: dict[str, _Object] = {}
        self.uploads: dict[str, _Object] = {}
        self.requests: list[Request] = []
        self.intercept: Callable[[Request], Reply | None] = lambda _: None

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, args=(0.02,)).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def put(self, key: str, *parts: bytes, **headers: str) -> None:
        """Store an object. Several parts give it the ETag of a multipart upload."""
        etag = _md5(parts[0]).hex()
        if len(parts) > 1:
            etag = f"{_md5(b''.join(map(_md5, parts))).hex()}-{len(parts)}"
        self.objects[key] = _Object(headers | {"etag": f'"{etag}"'}, b"".join(parts))

    def bodies(self) -> dict[str, bytes]:
        return {key: found.body for key, found in dict(self.objects).items()}

    def received(self, key: str) -> int:
        """Return the bytes of content that were sent for a key, whether or not they were accepted."""
        puts = [one for one in self.requests if (one.method, one.key) == ("PUT", key)]
        return sum(len(one.body) for one in puts if "partNumber" in one.query or not one.query)

    def respond(self, request: Request) -> Reply:
        self.requests.append(request)
        reply = self.intercept(request) or self._check(request)
        return reply or (self._on_object(request) if request.key else self._on_bucket(request))

    def _check(self, request: Request) -> Reply | None:
        habits, known = self.habits, _PARAMETERS | {"versioning"}
        for name, value in request.headers.items():
            if f"{name}: {value}".startswith(habits.rejected):
                code = "NotImplemented" if habits.status == 501 else "InvalidArgument"
                return rejection(habits.status, code, f"No {name}" if habits.names_header else "No")
        known |= {"partNumber"} if request.method == "PUT" else set()
        known |= set() if habits.rejects_parameters else {"metadata", "max-buckets", "partNumber"}
        return None if request.query.keys() <= known else rejection(501, "NotImplemented")

    def _on_bucket(self, request: Request) -> Reply:
        if not request.bucket:
            return Reply(200, "<ListAllMyBucketsResult><Buckets/></ListAllMyBucketsResult>")
        if "versioning" in request.query:
            return Reply(200, "<VersioningConfiguration/>")
        rows = "".join(
            f"<Contents><Key>{quote(key)}</Key><Size>{len(found.body)}</Size><ETag>{found.headers['etag']}</ETag>"
            "<LastModified>2020-01-01T00:00:00Z</LastModified></Contents>"
            for key, found in sorted(self.objects.items())
            if key.startswith(request.query.get("prefix", ""))
        )
        head = "<EncodingType>url</EncodingType><IsTruncated>false</IsTruncated>"
        return Reply(200, f"<ListBucketResult>{head}{rows}</ListBucketResult>")

    def _on_object(self, request: Request) -> Reply:
        method, _, key, query, headers, body = request
        sent = {n: v for n, v in headers.items() if not n.startswith(self.habits.ignored)}
        kept = {name: value for name, value in sent.items() if name.startswith(_KEPT)}
        if "x-amz-tagging" in sent:
            kept["x-amz-tagging-count"] = str(len(parse_qsl(sent["x-amz-tagging"])))
        if "uploads" in query:
            self.uploads[upload_id := uuid.uuid4().hex] = _Object(kept)
            inner = f"<Key>{escape(key)}</Key><UploadId>{upload_id}</UploadId>"
            root = "InitiateMultipartUploadResult"
            return Reply(200, f"<{root}>{inner}</{root}>", kept)
        if "uploadId" in query:
            return self._on_upload(request)
        if method == "PUT":
            self.put(key, body, **kept)
            return Reply(200, b"", self.objects[key].headers)
        found = self.objects.pop(key, None) if method == "DELETE" else self.objects.get(key)
        if found is None:
            return rejection(404, "NoSuchKey")
        if span := re.fullmatch(r"bytes=(\d+)-(\d+)", headers.get("range", "")):
            where = {"content-range": f"bytes {span[1]}-{span[2]}/{len(found.body)}"}
            return Reply(206, found.body[int(span[1]) : int(span[2]) + 1], found.headers | where)
        return Reply(204) if method == "DELETE" else Reply(200, found.body, found.headers)

    def _on_upload(self, request: Request) -> Reply:
        upload_id = request.query["uploadId"]
        upload = self.uploads[upload_id]
        if request.method == "PUT":
            upload.parts[int(request.query["partNumber"])] = request.body
            return Reply(200, b"", {"etag": f'"{_md5(request.body).hex()}"'})
        if request.method == "POST":
            parts = [part for _, part in sorted(upload.parts.items())]
            is_even = all(len(parts[0]) == len(one) >= len(parts[-1]) for one in parts[:-1])
            if self.habits.needs_equal_parts and not is_even:
                return rejection(400, "InvalidPart")
            if self.habits.needs_consecutive_parts and max(upload.parts) != len(parts):
                return rejection(400, "InvalidPartOrder")
            self.put(request.key, *parts, **upload.headers)
        del self.uploads[upload_id]
        return Reply(200, "<CompleteMultipartUploadResult/>")


def _md5(data: bytes) -> bytes:
    return hashlib.md5(data, usedforsecurity=False).digest()


class _Handler(BaseHTTPRequestHandler):
    server: CloudStore

    def respond(self) -> None:
        path, _, query = self.path.partition("?")
        bucket, _, key = unquote(path[1:]).partition("/")
        headers = {name.lower(): value for name, value in self.headers.items()}
        body = self.rfile.read(int(headers.get("content-length", 0)))
        parameters = dict(parse_qsl(query, keep_blank_values=True))
        reply = self.server.respond(Request(self.command, bucket, key, parameters, headers, body))
        content = reply.body.encode() if isinstance(reply.body, str) else reply.body
        self.send_response_only(reply.status)
        for name, value in (reply.headers | {"content-length": str(len(content))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = respond  # noqa: N815 - the base class's names
