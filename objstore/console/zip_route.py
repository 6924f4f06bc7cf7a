"""The console's `/zip` route: streams a folder or a selection of objects as one ZIP download."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qs, quote
from weakref import WeakValueDictionary

import anyio
import anyio.lowlevel
from starlette.requests import Request
from starlette.types import Message, Receive, Scope, Send

from objstore.console.body import read_body
from objstore.console.errors import ConsoleError
from objstore.console.origin_checks import require_own_origin
from objstore.console.principal import client_headers
from objstore.console.s3_route import AsCaller, attachment
from objstore.console.session import Sessions, SignedIn
from objstore.console.zip_stream import Entry, SafeNames, ZipWriter, zip_bytes
from objstore.metadata.catalog import Catalog
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord
from objstore.s3.uris import encode_key
from objstore.service.permits import FindVersion
from objstore.service.registry import BucketRegistry

__all__ = ["ZipRoute"]

_OBJECTS_MAX: Final = 100_000
"""Their names are in memory until the end."""
_AT_ONCE: Final = 2
"""Of one key pair; the next one waits."""
_PAGE_ROWS: Final = 1000
_READ: Final = "s3:GetObject"


class _Wanted(NamedTuple):
    key: ObjectKey
    etag: str
    entry: Entry


class _Selection(NamedTuple):
    """What the form says."""

    bucket: BucketRecord
    prefix: str
    """What names of entries leave out."""
    keys: list[str]


class ZipRoute:
    """ASGI application for `/zip`. It is not a `StreamingResponse`, because the S3 pipeline pushes its output to `send`."""

    def __init__(
        self,
        sessions: Sessions,
        s3: AsCaller,
        registry: BucketRegistry,
        catalog: Catalog,
        find_version: FindVersion,
    ) -> None:
        self._find_version = find_version
        self._sessions = sessions
        self._s3 = s3
        self._registry = registry
        self._catalog = catalog
        self._running: WeakValueDictionary[str, anyio.Semaphore] = WeakValueDictionary()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve the page's download form."""
        request = Request(scope, receive)
        require_own_origin(request, is_form=True)
        if request.method != "POST":
            raise ConsoleError(405, "MethodNotAllowed", "Send the form of the page.")
        signed_in = await self._sessions.require(request)
        selection = await self._read(request, signed_in)
        wanted = await self._wanted(selection, signed_in)
        place = self._running.setdefault(signed_in.session.access_key, anyio.Semaphore(_AT_ONCE))
        async with place:
            await self._send(request, send, signed_in, selection, wanted)

    async def _read(self, request: Request, signed_in: SignedIn) -> _Selection:
        """Parse the form and check its CSRF token."""
        form = parse_qs(
            (await read_body(request)).decode("utf-8", "replace"), keep_blank_values=True
        )
        if not self._sessions.is_form_of(signed_in, form.get("token", [""])[0]):
            raise ConsoleError(403, "NotFromPage", "This form was not sent by the page.")
        bucket = await self._registry.find(form.get("bucket", [""])[0])
        if bucket is None:
            raise ConsoleError(404, "NoSuchBucket", "There is no such bucket.")
        prefix = form.get("prefix", [""])[0]
        return _Selection(bucket, prefix, form.get("key", [prefix]))

    async def _wanted(self, selection: _Selection, signed_in: SignedIn) -> list[_Wanted]:
        """Return all objects, in the order in which they are sent."""
        names, found = SafeNames(), []
        start = len(selection.prefix) if selection.prefix.endswith("/") else 0
        async for key, modified, etag, size in self._rows(selection, signed_in):
            if key.endswith(b"/"):
                continue  # a folder that somebody made
            shown = key.decode("utf-8", "replace")
            shown = shown[start:] if shown.startswith(selection.prefix) else shown
            entry = Entry(names.name(shown), size, Instant(modified))
            found.append(_Wanted(ObjectKey(key), etag, entry))
            if len(found) > _OBJECTS_MAX:
                raise ConsoleError(
                    413,
                    "TooManyObjects",
                    f"At most {_OBJECTS_MAX} objects fit: take a folder in it.",
                )
        return found

    async def _rows(
        self, selection: _Selection, signed_in: SignedIn
    ) -> AsyncIterator[tuple[bytes, int, str, int]]:
        """Yield key, time, ETag and size of each object, as the catalogue has them."""
        bucket = selection.bucket
        for key in selection.keys:
            if key and not key.endswith("/"):
                await self._require_readable(signed_in, bucket, key.encode())
                version = (await self._catalog.find(bucket, ObjectKey(key.encode()))).version
                if version is not None and not version.is_delete_marker:
                    yield version.key, version.last_modified, version.etag, version.size
                continue
            query = {"list-type": "2", "prefix": key}
            signed_in.principal.require("ListObjectsV2", bucket, query=query)
            after: bytes | None = b""
            while after is not None:
                page = await self._catalog.list_current(
                    bucket, prefix=key.encode(), delimiter=b"", after=after, limit=_PAGE_ROWS
                )
                for row in page.rows:
                    if not row[0].endswith(b"/"):
                        await self._require_readable(signed_in, bucket, row[0])
                    yield row[:4]
                after = page.next_after
                await anyio.lowlevel.checkpoint()

    async def _require_readable(
        self, signed_in: SignedIn, bucket: BucketRecord, key: bytes
    ) -> None:
        """Deny before the response starts: its Content-Length would reveal the object's size."""
        if not await signed_in.principal.may_on_object(_READ, bucket, key, self._find_version):
            name = key.decode("utf-8", "replace")
            raise ConsoleError(403, "AccessDenied", f"This needs {_READ} on {name}.", action=_READ)

    async def _send(
        self,
        request: Request,
        send: Send,
        signed_in: SignedIn,
        selection: _Selection,
        wanted: list[_Wanted],
    ) -> None:
        """Send everything; an object that cannot be read whole cuts the connection."""
        name = selection.prefix.rstrip("/").rpartition("/")[2] or selection.bucket.name
        headers = [
            (b"Content-Type", b"application/zip"),
            (b"Content-Disposition", attachment(quote(f"{name}.zip", safe=""))),
            (b"Content-Length", b"%d" % zip_bytes([one.entry for one in wanted])),
            (b"Cache-Control", b"no-store"),
        ]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        writer = ZipWriter()
        for one in wanted:
            await _more(send, writer.begin(one.entry))
            await self._copy(request, send, signed_in, selection.bucket, one, writer)
            await _more(send, writer.finish(one.entry))
        await _more(send, b"".join(writer.end()))
        await send({"type": "http.response.body", "body": b""})

    async def _copy(
        self,
        request: Request,
        send: Send,
        signed_in: SignedIn,
        bucket: BucketRecord,
        one: _Wanted,
        writer: ZipWriter,
    ) -> None:
        """Send the bytes of an object, which the pipeline reads as for anybody; it must be the one that was listed."""
        path = f"/{bucket.name}/{encode_key(one.key)}"
        headers = [(b"host", b"localhost"), (b"if-match", f'"{one.etag}"'.encode())]
        scope = {
            **request.scope,
            "method": "GET",
            "path": path,
            "raw_path": path.encode(),
            "query_string": b"",
            "headers": [*headers, *client_headers(request.scope)],
        }
        status = 0

        async def forward(message: Message) -> None:
            nonlocal status
            if message["type"] == "http.response.start":
                status = message["status"]
            elif status == 200 and (piece := message.get("body")):
                writer.take(piece)
                await _more(send, piece)

        await self._s3(self._sessions.current(signed_in), scope, request.receive, forward)
        if status != 200:
            raise _Cut(f"an object of the download answered {status}")


class _Cut(Exception):
    """A download that has begun cannot be completed: the server cuts the connection."""


async def _more(send: Send, piece: Any) -> None:
    await send({"type": "http.response.body", "body": piece, "more_body": True})
