"""A small S3 store of another maker with one unversioned bucket, whose flaws a test can switch on."""

from __future__ import annotations

import hashlib
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Self
from urllib.parse import parse_qsl, quote, unquote
from xml.sax.saxutils import escape

__all__ = ["PlainStore"]

_Reply = tuple[int, dict[str, str], bytes | str]


class PlainStore(ThreadingHTTPServer):
    """It checks neither signatures nor Content-MD5, and it reports every object as encrypted."""

    access_key = secret_key = "unchecked"
    request_queue_size = 64

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.endpoint_url = f"http://127.0.0.1:{self.server_port}"
        self.objects: dict[str, tuple[dict[str, str], bytes]] = {}
        self.writes = 0
        self.encryption = "AES256"
        """With `aws:kms`, ETags are not digests."""
        self.stored_key: Callable[[str], str] = str
        self.stored_body: Callable[[bytes], bytes] = bytes
        self.error: Callable[[str, str], int] = lambda _method, _key: 0
        """Returns the status with which a request fails, or 0."""

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, args=(0.02,)).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def bodies(self) -> dict[str, bytes]:
        return {key: body for key, (_, body) in self.objects.items()}

    def on_subresource(self, key: str, query: dict[str, str]) -> _Reply:
        if "versioning" in query:
            return 200, {}, "<VersioningConfiguration/>"
        if "uploads" in query:
            inner = f"<Key>{escape(key)}</Key><UploadId>1</UploadId>"
            return (
                200,
                {},
                f"<InitiateMultipartUploadResult>{inner}</InitiateMultipartUploadResult>",
            )
        if "list-type" in query:
            keys = sorted(key for key in self.objects if key.startswith(query["prefix"]))
            inner = "<EncodingType>url</EncodingType><IsTruncated>false</IsTruncated>"
            inner += "".join(f"<Contents><Key>{quote(key)}</Key></Contents>" for key in keys)
            return 200, {}, f"<ListBucketResult>{inner}</ListBucketResult>"
        return 405 if query else 200, {}, b""

    def on_object(self, method: str, key: str, headers: Any, body: bytes) -> _Reply:
        if method == "DELETE":
            self.objects.pop(key, None)
            return 204, {}, b""
        if method != "PUT":
            return (200, *self.objects[key]) if key in self.objects else (404, {}, b"")
        self.writes += 1
        body = self.stored_body(body)
        etag = hashlib.md5(body if self.encryption == "AES256" else b"kms", usedforsecurity=False)
        kept = {
            n: v
            for n, v in headers.items()
            if n.lower().startswith(("x-amz-meta-", "content-type"))
        }
        kept |= {"etag": f'"{etag.hexdigest()}"', "x-amz-server-side-encryption": self.encryption}
        self.objects[key] = kept | {"last-modified": "Fri, 01 Jan 2100 00:00:00 GMT"}, body
        return 200, kept, b""


class _Handler(BaseHTTPRequestHandler):
    server: PlainStore

    def respond(self) -> None:
        store, (path, _, query) = self.server, self.path.partition("?")
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        key = unquote(path[1:].partition("/")[2])
        key = key and store.stored_key(key)
        reply: _Reply = store.error(self.command, key), {}, b""
        if not reply[0] and key and not query:
            reply = store.on_object(self.command, key, self.headers, body)
        elif not reply[0]:
            reply = store.on_subresource(key, dict(parse_qsl(query, keep_blank_values=True)))
        status, headers, content = reply
        content = content.encode() if isinstance(content, str) else content
        self.send_response_only(status)
        for name, value in (headers | {"content-length": str(len(content))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = respond  # noqa: N815 - the base class's names
