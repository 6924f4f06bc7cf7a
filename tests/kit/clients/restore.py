"""A client for tests of point-in-time restore on an in-process node whose clock stands still."""

from __future__ import annotations

import asyncio
import json
import re
from base64 import b64encode
from datetime import UTC, datetime, timedelta
from hashlib import sha256
from typing import Any
from urllib.parse import quote

from objstore.jobs.job import JobState

HOUR_S = 3600


def time_text(at_ms: int) -> str:
    return (datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=at_ms)).isoformat()


class RestoreClient:
    """Uses the bucket `box`. Each S3 request first advances the clock."""

    def __init__(self, web: Any) -> None:
        self.web = web

    def mark(self) -> str:
        """Return a time after all changes so far, and before all later ones."""
        self.web.clock.at += 10
        return time_text(self.web.clock.at)

    async def s3(
        self, method: str, key: str = "", body: bytes = b"", headers: Any = (), **query: str
    ) -> Any:
        self.web.clock.at += 10
        path = f"/box/{quote(key)}" if key else "/box"
        return await self.web.ask(method, path, query.items(), dict(headers).items(), body)

    async def ok(self, *arguments: Any, **query: Any) -> Any:
        response = await self.s3(*arguments, **query)
        assert response.status < 300, response.body
        return response

    async def versioning(self, status: str) -> None:
        body = f"<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>"
        await self.ok("PUT", "", body.encode(), versioning="")

    def provenance(self, version_id: str, offset_ms: int) -> dict[str, str]:
        """Return the headers that merge a version which is dated relative to now."""
        date = self.web.clock.at + offset_ms
        return {"x-amz-merge-version-id": version_id, "x-amz-merge-mtime": str(date)}

    async def upload(
        self, key: str, parts: list[bytes], headers: Any = (), merge: Any = ()
    ) -> None:
        upload = (await self.ok("POST", key, b"", headers, uploads="")).element("UploadId")
        listed = ""
        for number, part in enumerate(parts, 1):
            checksum = b64encode(sha256(part).digest()).decode() * (
                "SHA256" in dict(headers).values()
            )
            sent = {"x-amz-checksum-sha256": checksum} if checksum else {}
            found = await self.ok("PUT", key, part, sent, uploadId=upload, partNumber=str(number))
            listed += f"<Part><PartNumber>{number}</PartNumber><ETag>{found.headers['etag']}</ETag>"
            listed += (
                f"<ChecksumSHA256>{checksum}</ChecksumSHA256></Part>" if checksum else "</Part>"
            )
        body = f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>"
        await self.ok("POST", key, body.encode(), merge, uploadId=upload)

    async def contents(self) -> dict[str, bytes]:
        keys = re.findall("<Key>(.*?)</Key>", (await self.ok("GET")).body.decode())
        return {key: (await self.ok("GET", key)).body for key in keys}

    async def versions(self) -> list[tuple[str, str]]:
        listing = (await self.ok("GET", versions="")).body.decode()
        return re.findall("<Key>(.*?)</Key><VersionId>(.*?)</VersionId>", listing)

    async def api(self, method: str, path: str, **values: Any) -> Any:
        values = {"bucket": "box", **values}
        is_query = method in {"GET", "DELETE"}
        query, body = (values.items(), b"") if is_query else ((), json.dumps(values).encode())
        return json.loads((await self.web.ask(method, f"/_/api/v1/{path}", query, (), body)).body)

    async def window(self, seconds: int | None = None) -> Any:
        if seconds is None:
            return await self.api("GET", "restore-window")
        return await self.api("PUT", "restore-window", seconds=seconds)

    async def deleted_keys(self, **values: Any) -> list[Any]:
        keys: list[Any] = []
        after: str | None = ""
        while after is not None:
            page = await self.api("GET", "deleted-keys", after=after, **values)
            keys, after = keys + page["keys"], page["next"]
        return keys

    async def snapshot(self, name: str = "") -> str:
        value = f"true; name={name}" if name else "true"
        response = await self.ok("PUT", "", b"", {"x-tigris-snapshot": value})
        return str(response.headers["x-tigris-snapshot-version"])

    async def snapshots(self) -> list[str]:
        """Return the IDs of the snapshots, once the restore job has tidied up."""
        async with asyncio.timeout(60):
            while await self.job("restore").status():  # noqa: ASYNC110 - the job has no event for it
                await asyncio.sleep(0.002)
        listing = await self.ok("GET", "", b"", {"x-tigris-snapshot": "box"})
        return re.findall(r"<Name>(\d+)", listing.body.decode())

    async def delete_snapshot(self, snapshot: str) -> None:
        await self.ok("DELETE", "", b"", {"x-tigris-snapshot-version": snapshot})

    async def start(self, at: str, **values: Any) -> Any:
        self.mark()
        return await self.api("POST", "restores", at=at, **values)

    async def finish(self, run: Any) -> Any:
        async with asyncio.timeout(60):
            while run.get("state") == "running":
                await asyncio.sleep(0.002)
                run = await self.api("GET", f"restores/{run['id']}")
        return run

    async def restore(self, at: str, **values: Any) -> Any:
        """Return the ended restore, or the error that rejected it."""
        return await self.finish(await self.start(at, **values))

    def job(self, name: str) -> Any:
        return next(job for job in self.web.node.jobs if job.name == name)

    async def advance(self, seconds: int) -> None:
        """Move the clock, and let retired versions expire."""
        self.web.clock.at += seconds * 1000
        while await self.job("lifecycle").work() is JobState.BUSY:
            continue


def counts(run: Any) -> dict[str, int]:
    """Return the counters of a completed restore that are not 0."""
    assert run.get("state") == "done", run
    names = ("restored", "deleted", "unchanged", "skipped", "failed")
    return {name: run[name] for name in names if run[name]}
