"""The space that a backup adds follows what has changed, also if all objects are in the catalog."""

from __future__ import annotations

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import apsw
import pytest

from objstore.backup.catalog import database_copy
from objstore.backup.creating.cluster import create_cluster_backup
from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.restoring.restore import restore_backup
from objstore.cli.cluster.discovery import find_cluster
from objstore.metadata.sqlite.reader import CatalogReader
from tests.kit.catalogues.tiny_stores import TinyServer
from tests.kit.fakes.cluster_front import ClusterFront
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("tiny_layout")]


def catalog_bytes(to):
    """Return the size of the saved catalogs. A file with several names counts once."""
    files = {path.stat().st_ino: path.stat().st_size for path in to.glob("*/*/catalog/*")}
    return sum(files.values())


def have_applied_the_same(directories):
    found = []
    for path in (path for directory in directories for path in directory.glob("catalog.sqlite")):
        with closing(CatalogReader(path)) as reader:
            found.append(reader.applied())
    return all(applied == found[0] for applied in found)


@pytest.mark.parametrize(
    ("count", "is_cluster"),
    [pytest.param(1, False, marks=pytest.mark.extended), (3, False), (2, True)],
)
def test_a_backup_adds_what_changed_and_leaves_out_what_was_deleted(tmp_path, count, is_cluster):
    directories, to = [tmp_path / str(number) for number in range(count)], tmp_path / "backups"
    rng = random.Random(count)
    bodies = {f"{number:03}": rng.randbytes(rng.choice([64, 16_000])) for number in range(400)}
    with ExitStack() as stack:
        client = stack.enter_context(TinyServer(directories, buckets=["data"])).client()
        front = is_cluster and stack.enter_context(ClusterFront(directories, tmp_path / "key"))

        def put(key):
            client.put_object(Bucket="data", Key=key, Body=bodies[key])

        def back_up(keep=0):
            wait_until(lambda: have_applied_the_same(directories))
            before = catalog_bytes(to)
            if front:
                made = create_cluster_backup(
                    find_cluster(front.given, {}, None), Request(to, keep=keep)
                )
            else:
                made = create_backup(directories, Request(to, keep=keep))
            assert made.manifest.is_complete
            return made.folder, catalog_bytes(to) - before

        list(stack.enter_context(ThreadPoolExecutor(4)).map(put, bodies))
        _, first = back_up()
        assert back_up()[1] < 0.05 * first
        for key in ("0", "100", "300"):
            bodies[key] = rng.randbytes(100)
            put(key)
        assert back_up()[1] < 0.1 * first
        doomed = [key for number, key in enumerate(bodies) if number % 20]
        client.delete_objects(Bucket="data", Delete={"Objects": [{"Key": k} for k in doomed]})
        folder, _ = back_up(keep=1)
        assert catalog_bytes(to) < 0.3 * first
    places = [tmp_path / f"restored-{number}" for number in range(1 if is_cluster else count)]
    restored = restore_backup(folder, places)
    assert (restored.warnings, restored.replica_warnings) == ([], [])
    with TinyServer(places) as server:
        client = server.client()
        keys = [one["Key"] for one in client.list_objects_v2(Bucket="data")["Contents"]]
        found = {key: client.get_object(Bucket="data", Key=key)["Body"].read() for key in keys}
    assert found == {key: body for key, body in bodies.items() if key not in doomed}


def test_the_temporary_copy_of_a_catalog_has_no_blocks_for_deallocated_pages(tmp_path):
    store, copy = tmp_path / "store", tmp_path / "copy"
    with TinyServer([store]):
        copy.mkdir()
    with closing(apsw.Connection(str(store / "catalog.sqlite"))) as connection:
        connection.pragma(
            "secure_delete", "ON"
        )  # Free pages read as zeros, as deallocated ones do.
        connection.execute("CREATE TABLE gone AS SELECT randomblob(40e6); DROP TABLE gone")
    database_copy.copy_databases({"drive": (store, copy)})
    status = (copy / "catalog.sqlite").stat()
    assert status.st_blocks * 512 < status.st_size / 4
    with closing(apsw.Connection(str(copy / "catalog.sqlite"))) as connection:
        assert connection.pragma("integrity_check") == "ok"
