"""The console's `/zip` route: streams a folder or a selection of objects as one ZIP download."""

from __future__ import annotations

import asyncio
from typing import Any, Final
from urllib.parse import parse_qs, quote
from weakref import WeakValueDictionary

import msgspec
from starlette.requests import Request
from starlette.types import Message, Receive, Scope, Send

from objstore.admin.body import read_body
from objstore.admin.errors import ConsoleError
from objstore.admin.principal import client_headers, find_bucket
from objstore.admin.responses import JsonResponse
from objstore.console.origin_checks import require_own_origin
from objstore.console.s3_route import AsCaller, attachment
from objstore.console.session import Sessions, SignedIn
from objstore.console.zip_plan import Member, Selection, ZipPlan, ZipPlanner
from objstore.console.zip_stream import ZipWriter, zip_bytes
from objstore.metadata.catalog import Catalog
from objstore.model.objects import BucketRecord
from objstore.s3.syntax.uris import encode_key
from objstore.service.access.permits import FindVersion
from objstore.service.registry import BucketRegistry

__all__ = ["ZipRoute"]

_AT_ONCE: Final = 2
"""Downloads per access key. Further ones wait."""
_FORM_BYTES_MAX: Final = 8 * 1024 * 1024
"""Fits 2,000 selected keys of the maximum length, percent-encoded."""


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
        self._sessions = sessions
        self._s3 = s3
        self._registry = registry
        self._planner = ZipPlanner(catalog, find_version)
        self._running: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve the page's download form. With `dry_run`, describe the archive instead of sending it."""
        request = Request(scope, receive)
        require_own_origin(request, is_form=True)
        if request.method != "POST":
            raise ConsoleError(405, "MethodNotAllowed", "Only POST is allowed.")
        signed_in = await self._sessions.require(request)
        body = await read_body(request, _FORM_BYTES_MAX)
        form = parse_qs(body.decode("utf-8", "replace"), keep_blank_values=True)
        if not self._sessions.is_form_of(signed_in, form.get("token", [""])[0]):
            raise ConsoleError(403, "NotFromPage", "Invalid CSRF token. Reload the page.")
        selection = _selection(form)
        bucket = await find_bucket(self._registry, selection.bucket)
        plan = await self._planner.plan(signed_in.principal, bucket, selection)
        if "dry_run" in form:
            await JsonResponse(_summary(plan))(scope, receive, send)
            return
        name = selection.base.rstrip("/").rpartition("/")[2] or bucket.name
        slot = self._running.setdefault(signed_in.session.access_key, asyncio.Semaphore(_AT_ONCE))
        async with slot:
            await send(_response_start(name, plan))
            await self._send(request, send, signed_in, bucket, plan)

    async def _send(
        self, request: Request, send: Send, signed_in: SignedIn, bucket: BucketRecord, plan: ZipPlan
    ) -> None:
        """Send the archive. If an object has changed since the plan or cannot be read, the connection is closed."""
        writer = ZipWriter()
        for one in plan.members:
            await _more(send, writer.begin(one.entry))
            if not one.entry.is_directory:
                await self._copy(request, send, signed_in, bucket, one, writer)
            await _more(send, writer.finish(one.entry))
        if plan.report is not None:
            entry, text = plan.report
            await _more(send, writer.begin(entry))
            writer.take(text)
            await _more(send, text + writer.finish(entry))
        await _more(send, b"".join(writer.end()))
        await send({"type": "http.response.body", "body": b""})

    async def _copy(
        self,
        request: Request,
        send: Send,
        signed_in: SignedIn,
        bucket: BucketRecord,
        one: Member,
        writer: ZipWriter,
    ) -> None:
        """Send an object through the S3 pipeline, provided that it still has the planned ETag."""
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
            raise _Cut(f"reading an object of a ZIP download failed with status {status}")


def _selection(form: dict[str, list[str]]) -> Selection:
    """Read the JSON in the `selection` field, or else the older fields, in which browsers rewrite line breaks."""
    if "selection" in form:
        try:
            return msgspec.json.decode(form["selection"][0], type=Selection)
        except msgspec.DecodeError as error:
            raise ConsoleError(400, "InvalidParameter", f"Invalid selection: {error}") from error
    base = form.get("prefix", [""])[0]
    names = form.get("key", [base])
    return Selection(
        bucket=form.get("bucket", [""])[0],
        keys=[name for name in names if name and not name.endswith("/")],
        folders=[name for name in names if not name or name.endswith("/")],
        base=base,
    )


def _summary(plan: ZipPlan) -> dict[str, object]:
    return {
        "objects": len(plan.members),
        "bytes": sum(one.entry.size for one in plan.members),
        "omitted": len(plan.omitted),
        "first_omitted": plan.omitted[0].key.decode("utf-8", "replace") if plan.omitted else None,
        "report": None if plan.report is None else plan.report[0].name.decode(),
    }


def _response_start(name: str, plan: ZipPlan) -> Message:
    entries = [one.entry for one in plan.members] + ([plan.report[0]] if plan.report else [])
    headers = [
        (b"Content-Type", b"application/zip"),
        (b"Content-Disposition", attachment(quote(f"{name}.zip", safe=""))),
        (b"Content-Length", b"%d" % zip_bytes(entries)),
        (b"Cache-Control", b"no-store"),
    ]
    return {"type": "http.response.start", "status": 200, "headers": headers}


class _Cut(Exception):
    """A download that has begun cannot be completed: the server cuts the connection."""


async def _more(send: Send, piece: Any) -> None:
    await send({"type": "http.response.body", "body": piece, "more_body": True})
