"""A node whose catalog has a given number of rows of every kind. Its jobs run only when the test calls them.

All buckets share one partition, so that each statement has the rows of the others to skip.
"""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Iterable, Iterator
from itertools import count, islice
from pathlib import Path

import pytest
from msgspec.structs import replace

from objstore.jobs.runner import JobRunner
from objstore.metadata.partitioning import PARTITIONS_COUNT, partitions_of
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.state_machine import commands as c
from objstore.model.names import BucketId, PartitionId
from objstore.model.objects import ExtentBody, InlineBody, Misplaced, Scheme
from objstore.server import background
from tests.kit.catalogues.commands import CommandKit
from tests.model.client import HOST, ROOT, SECRET
from tests.model.clock import SECOND, MovedClock, now_ms
from tests.model.store import Shape, Store

PARTITION = PartitionId(0)
HOT = b"hot"
"""A key with as many versions as the store's size."""
_ENABLED = "<Status>Enabled</Status>"
LONG_METADATA = (("note", "n" * 900),)


def key(prefix: str, number: int) -> bytes:
    return b"%s/%05d" % (prefix.encode(), number)


class Kit(CommandKit):
    def extent(self, size, *, part=0, lost=False):
        """Return an extent for two directories. It has no shard files."""
        missing = (Misplaced(0, 1, None),) if lost else ()
        return replace(super().extent(size, part=part), scheme=Scheme(1, 1), misplaced=missing)

    def multipart(self, name: bytes, *, is_completed: bool, lost: bool = False) -> list[c.Command]:
        create = self.create_upload(name)
        body = ExtentBody(self.extent(1, part=1, lost=True)) if lost else InlineBody(b"p")
        put = self.put_part(create.upload, 1, 1, body=body)
        if not lost:
            put = replace(put, part=replace(put.part, etag=self.version(name, b"p").etag))
        return [create, put, *([self.complete(create.upload, [put.part])] * is_completed)]


class FilledStore:
    """The buckets are

    versioned   with lifecycle rules, replication, a change feed, a restore window, snapshots and an inventory
    plain       unversioned, with a restore window and a snapshot
    emptied     like `versioned`, but without objects
    queues      the source of the GC queue and the repair queue
    reports     the destination of the inventory and of replication
    """

    def __init__(self, patch: pytest.MonkeyPatch, home: Path, size: int) -> None:
        self.size, self.patch, self.clock = size, patch, MovedClock(patch)
        self.clock.advance_to_morning()
        self.buckets, self.kits, self.written = {}, {}, {}
        build_jobs = background.node_jobs

        def remember_parts(backend, path, scrub, *others, **options):
            self.backend, self.path, self.scrub = backend, path, scrub
            return build_jobs(backend, path, scrub, *others, **options)

        patch.setattr(background, "node_jobs", remember_parts)
        patch.setattr(JobRunner, "run", lambda _: asyncio.Event().wait())
        self.store = Store(Shape(1, 2), home)
        server = self.store.servers[0]
        storage = dataclasses.replace(server.settings.storage, abort_idle_uploads_s=10**8)
        server.settings = dataclasses.replace(server.settings, storage=storage)
        self.store.start()
        self.run, self.root, self.catalog = (
            self.store.run,
            server.clients[ROOT],
            self.backend.job_catalog,
        )
        self.jobs = server.node.jobs
        self.file = next(home.glob(f"*/{CATALOG_FILE_NAME}"))

    def s3(self, method: str, path: str, document: str = "", **query: str):
        response = self.root.s3(method, path, body=document.encode(), **query)
        assert response.ok, response
        return response

    def admin(self, method: str, path: str, /, **values):
        response = self.root.admin(method, path, **values)
        assert response.ok, response
        return response

    def submit(self, commands: Iterable[c.Command]) -> list[c.CommandResult]:
        async def batch(commands):
            return await asyncio.gather(
                *(self.catalog.submit_to(PARTITION, one) for one in commands)
            )

        results, commands = [], iter(commands)
        while some := list(islice(commands, 128)):
            results += self.run(batch(some))
        return results

    def bucket(self, name: str):
        return self.run(self.path.gateway.registry.find(name))

    def kit(self, name: str) -> Kit:
        self.kits[name].at = now_ms()
        return self.kits[name]

    def fill(self) -> None:
        self._create_buckets()
        self._configure()
        self._fill_versioned()
        self._fill_plain()
        self._fill_others()

    def set_lifecycle(self, name: str, days: int) -> None:
        actions = (
            f"<Expiration><Days>{days}</Days></Expiration>"
            f"<NoncurrentVersionExpiration><NoncurrentDays>{days}</NoncurrentDays>"
            "<NewerNoncurrentVersions>2</NewerNoncurrentVersions></NoncurrentVersionExpiration>"
            "<AbortIncompleteMultipartUpload>"
            f"<DaysAfterInitiation>{days}</DaysAfterInitiation></AbortIncompleteMultipartUpload>"
        )
        rule = f"<Rule>{_ENABLED}<Filter/>{actions}</Rule>"
        self.s3(
            "PUT",
            f"/{name}",
            f"<LifecycleConfiguration>{rule}</LifecycleConfiguration>",
            lifecycle="",
        )

    def _create_buckets(self) -> None:
        self.s3("PUT", "/template")
        template = self.bucket("template")
        self.s3("DELETE", "/template")
        ids = (BucketId(number.to_bytes(16, "big")) for number in count(1))
        ids = (one for one in ids if tuple(partitions_of(one, 1)) == (PARTITION,))
        for name in ("versioned", "plain", "emptied", "queues", "reports"):
            record = replace(template, name=name, bucket_id=next(ids))
            assert self.run(self.path.gateway.registry.publish(record, now_ms()))
            self.kits[name] = Kit(record.bucket_id)
        for number in range(self.size):  # Buckets without a name, in all partitions.
            kit = Kit(BucketId(b"\x01" + number.to_bytes(15, "big")))
            self.run(self.catalog.submit_to(number % PARTITIONS_COUNT, kit.make(c.OpenShard)))

    def _configure(self) -> None:
        url = f"http://{HOST}:{self.store.servers[0].connections[0].port}"
        options = {"access_key": ROOT, "secret_key": SECRET}
        self.admin("POST", "targets", name="self", kind="s3", url=url, options=options)
        versioning = f"<VersioningConfiguration>{_ENABLED}</VersioningConfiguration>"
        replication = (
            "<ReplicationConfiguration><Role>arn:aws:iam::000000000000:role/self</Role>"
            f"<Rule>{_ENABLED}<Priority>1</Priority><Filter/>"
            f"<DeleteMarkerReplication>{_ENABLED}</DeleteMarkerReplication>"
            f"<DeleteReplication>{_ENABLED}</DeleteReplication>"
            "<Destination><Bucket>arn:aws:s3:::reports</Bucket></Destination></Rule></ReplicationConfiguration>"
        )
        self.s3("PUT", "/reports", versioning, versioning="")
        for name in ("versioned", "emptied"):
            self.s3("PUT", f"/{name}", versioning, versioning="")
            self.s3("PUT", f"/{name}", replication, replication="")
            self.admin("PUT", f"buckets/{name}/change-feed", retention_seconds=86_400 * 7)
            self.set_lifecycle(name, 2 if name == "versioned" else 30)
        for name in ("versioned", "plain"):
            self.admin("PUT", "restore-window", bucket=name, seconds=86_400)
        self.clock.advance(SECOND)
        self.empty_at = now_ms()
        self.clock.advance(SECOND)

    def _snapshot(self, bucket: str, name: str) -> None:
        self.admin("POST", f"buckets/{bucket}/snapshots", name=name)

    def _each(self) -> Iterator[int]:
        return iter(range(self.size))

    def _fill_versioned(self) -> None:
        kit = self.kit("versioned")
        old = self.submit(kit.put(key("changed", n), b"old") for n in self._each())
        self.submit(kit.put(key("unchanged", n), b"x") for n in self._each())
        self._snapshot("versioned", "first")
        self.submit(kit.delete(key("changed", n)) for n in self._each())
        self.submit(kit.delete_version(key("changed", n), old[n].version_id) for n in self._each())
        self._snapshot("versioned", "second")
        long = (kit.version(key("new", n), b"x", user=LONG_METADATA) for n in self._each())
        self.submit(kit.make(c.PutVersion, version=one) for one in long)
        self.written[HOT] = self.submit(kit.put(HOT, b"%d" % n) for n in self._each())
        self.submit(kit.create_upload(key("open", n)) for n in self._each())

    def _fill_plain(self) -> None:
        kit = self.kit("plain")
        self.submit(kit.put(key("kept", n), b"x") for n in self._each())
        self._snapshot("plain", "first")
        self.submit(kit.delete(key("kept", n)) for n in self._each())
        self.overwritten = []
        for _ in self._each():
            kit.at += 2
            self.overwritten.append(kit.put_extent(HOT, 1))
        self.submit(self.overwritten)
        self.clock.advance(2 * self.size)

    def _fill_others(self) -> None:
        kit = self.kit("emptied")
        self.submit(
            one for n in self._each() for one in kit.multipart(key("open", n), is_completed=False)
        )
        done = self.submit(
            one for n in self._each() for one in kit.multipart(key("done", n), is_completed=True)
        )
        self.submit(
            kit.delete_version(key("done", n), done[3 * n + 2].version_id) for n in self._each()
        )
        kit = self.kit("queues")
        self.submit(
            kit.put_extent(key("degraded", n), 1, lost=True) for n in self._each() for _ in range(2)
        )
        self.submit(
            one for n in self._each() for one in kit.multipart(key("parts", n), is_completed=True)
        )
