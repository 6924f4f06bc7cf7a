"""The size of the catalog files in every backend."""

from __future__ import annotations

import tempfile
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.model.limits import MIB
from tests.kit.machines.layouts import FEW_FOLDERS, few_partitions
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.machines.tuning import BUSY_MACHINE
from tests.kit.waiting import wait_until
from tests.needs import TMPFS, require
from tests.tiers import extended

pytestmark = pytest.mark.system

NEVER_IDLE = {
    "objstore.metadata.sqlite.wal_limiter.IDLE_S": 600.0,
    "objstore.metadata.unreplicated.writer.IDLE_S": 600.0,
}
"""The writers count as busy, however slowly the test sends its requests."""
TUNED = few_partitions(32) | FEW_FOLDERS | BUSY_MACHINE | NEVER_IDLE


@pytest.fixture(
    scope="module",
    params=[(1, 1), extended((1, 3)), (3, 1)],
    ids=["single", "multidrive", "cluster"],
)
def store(request):
    nodes, drives = request.param
    for need in ("tmpfs", "large-tmpfs", "etcd")[:nodes]:
        require(need)
    with (
        tempfile.TemporaryDirectory(dir=TMPFS) as folder,
        MixedCluster(Path(folder), nodes=nodes, drives=drives, tuned=TUNED) as store,
    ):
        store.start_all(options=["--workers", "1", "--inline-limit-bytes", "128KiB"])
        yield store


def catalogs(store):
    return [path / "catalog.sqlite" for node in store.nodes for path in store.directories(node)]


def query(path, statement):
    with closing(open_catalog_reader(path)) as connection:
        return connection.execute(statement).get


def test_long_metadata_is_packed_in_every_replica_until_its_object_is_deleted(store):
    """A cluster that never ran an older release raises its feature level for this."""
    s3, metadata = store.client(0, attempts=5), {"note": Random(0).randbytes(1_000).hex()}
    s3.create_bucket(Bucket="long")

    def pieces():
        return [query(path, "SELECT count(*) FROM log") for path in catalogs(store)]

    def upload():
        s3.put_object(Bucket="long", Key="k" * 300, Body=b"x", Metadata=metadata)
        return pieces()

    wait_until(upload, "packed records", accept=all)
    for node in store.nodes:
        assert store.client(node).head_object(Bucket="long", Key="k" * 300)["Metadata"] == metadata
    s3.delete_object(Bucket="long", Key="k" * 300)
    wait_until(pieces, "the release of the pieces", accept=lambda counts: not any(counts))


def free_space_of(path):
    """Return the size of a catalog's free pages, and how much of that still has blocks."""
    with closing(open_catalog_reader(path)) as connection, connection:
        size, free = (connection.pragma(name) * 4096 for name in ("page_count", "freelist_count"))
    return free, path.stat().st_blocks * 512 - (size - free)


def test_space_of_deleted_inline_objects_returns_while_uploads_continue(store):
    s3, body = store.client(0, attempts=5), Random(0).randbytes(MIB // 8)
    s3.create_bucket(Bucket="inline")
    for number in range(320):
        s3.put_object(Bucket="inline", Key=str(number), Body=body)
    assert min(path.stat().st_blocks * 512 for path in catalogs(store)) > 20 * MIB
    s3.delete_objects(Bucket="inline", Delete={"Objects": [{"Key": str(n)} for n in range(1, 320)]})

    def upload_and_measure():
        s3.put_object(Bucket="inline", Key="steady", Body=b"x")
        return [free_space_of(path) for path in catalogs(store)]

    def is_returned(sizes):
        return all(free > 25 * MIB and allocated < 9 * MIB for free, allocated in sizes)

    wait_until(upload_and_measure, "the return of the space", accept=is_returned)
    assert s3.get_object(Bucket="inline", Key="0")["Body"].read() == body
