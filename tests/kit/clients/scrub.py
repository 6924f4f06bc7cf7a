"""A client of the scrub's admin API for a node in the test's process."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from tests.kit.machines.corruptions import catalog_rows
from tests.kit.waiting import until

__all__ = ["ScrubClient"]


class ScrubClient:
    """Wraps the `Web` of `tests/http`."""

    def __init__(self, web: Any) -> None:
        self._web = web

    async def call(self, method: str, path: str, body: Any = None, **query: str) -> Any:
        """Return the decoded response, also of an error."""
        data = b"" if body is None else json.dumps(body).encode()
        response = await self._web.ask(method, f"/_/api/v1/{path}", query.items(), body=data)
        return json.loads(response.body)

    async def command(self, action: str, **more: str) -> Any:
        return await self.call("POST", "scrub", {"action": action, **more})

    async def until(self, condition: Callable[[Any], object]) -> Any:
        """Return the first status that meets a condition."""
        return await until(lambda: self.call("GET", "scrub"), accept=condition, every_s=0.05)

    async def run(self, **more: str) -> Any:
        """Run a pass and return its result."""
        await self.command("start", **more)
        return (await self.until(lambda status: status["current"] is None))["last"]

    async def replicated(self, directories: Sequence[Path]) -> None:
        """Wait until the followers have applied all writes, and slow drives have all their shards."""
        holders = [one for one in directories if (one / "catalog.sqlite").exists()]

        def are_equal(_status: object) -> bool:
            counts = sorted(len(catalog_rows(one)) for one in holders)[-3:]
            return counts[0] == counts[-1]

        while (await self.call("GET", "activity"))["jobs"][0]["left"]:  # noqa: ASYNC110 - there is no event
            await asyncio.sleep(0.05)
        await self.until(are_equal)

    async def unrecoverable(self) -> list[dict[str, str]]:
        objects = []
        after: str | None = ""
        while after is not None:
            page = await self.call("GET", "scrub/unrecoverable", after=after, limit="7")
            objects += page["objects"]
            after = page["next"]
        return objects

    async def put(self, key: str, body: bytes, bucket: str = "box") -> str:
        """Store an object and return its version ID."""
        response = await self._web.ask("PUT", f"/{bucket}/{key}", body=body)
        assert response.status == 200, response.body
        return str(response.headers.get("x-amz-version-id", "null"))

    async def upload(self, key: str, body: bytes, *, is_open: bool = False) -> str:
        """Store a multipart upload of one part in the bucket `box`, and return its ID."""
        ask, path = self._web.ask, f"/box/{key}"
        upload_id: str = (await ask("POST", path, [("uploads", "")])).element("UploadId")
        query = [("uploadId", upload_id)]
        etag = (await ask("PUT", path, [("partNumber", "1"), *query], body=body)).headers["etag"]
        if not is_open:
            part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
            document = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>"
            assert (await ask("POST", path, query, body=document.encode())).element("ETag")
        return upload_id

    async def enable_versioning(self) -> None:
        document = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
        assert (
            await self._web.ask("PUT", "/box", [("versioning", "")], body=document)
        ).status == 200
