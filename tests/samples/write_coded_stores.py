"""Generator of sample stores that use feature level 4: erasure coding across nodes, packed records and Iceberg views.

They also contain everything that `write_full_stores.py` writes, and a plain and an encrypted object in the bucket `sizes` for
each size class that is small enough. Run it as `write_service_stores.py` describes, with the commit 901fdc7c.

Each archive holds the data directories, two backups of format 2 that share files, and `expected.json`. Its keys protect nothing
else. `tests/compatibility/test_coded_stores.py` opens the stores and restores the backups with the current code.
"""

import json
import sys
import tempfile
from pathlib import Path

import objstore
from objstore.model.limits import KIB
from tests.kit.clients.iceberg import SCHEMA
from tests.kit.machines.coded_cluster import scheme_of
from tests.kit.waiting import wait_until
from tests.samples import write_full_stores as full
from tests.samples.write_service_stores import OPTIONS, back_up
from tests.samples.write_snapshot_stores import LONG_METADATA, TABLE, create_table, iceberg

NAMES = ("single", *full.CODED_DEPLOYMENTS)
SIZES = {"inline": KIB, "small": 20 * KIB, "medium": 300 * KIB, "large": 1_100 * KIB}
ENCRYPTED = ("inline", "small")
"""Ciphertext does not compress, so larger objects would bloat the archives."""
VIEW = "namespaces/db/views/recent"


def body_of(name):
    """Return contents that compress well, but differ between the shards of a block."""
    return b"".join(f"{name} {number}".encode().ljust(KIB) for number in range(SIZES[name] // KIB))


def view_version(sql):
    return {
        "version-id": 1,
        "schema-id": 0,
        "timestamp-ms": int(full.WRITTEN_AT.timestamp() * 1000),
        "summary": {},
        "default-namespace": ["db"],
        "representations": [{"type": "sql", "sql": sql, "dialect": "spark"}],
    }


def replace_view(cluster, sql):
    updates = [
        {"action": "add-view-version", "view-version": view_version(sql)},
        {"action": "set-current-view-version", "view-version-id": -1},
    ]
    return iceberg(cluster, VIEW, {"updates": updates})["metadata"]


def create_view(cluster):
    view = {"name": "recent", "schema": SCHEMA, "view-version": view_version("SELECT 1")}
    iceberg(cluster, "namespaces/db/views", view)
    replace_view(cluster, "SELECT 2")


def fill_sizes(s3):
    """The long metadata makes the catalog pack the records."""
    s3.create_bucket(Bucket="sizes")
    common = {"Bucket": "sizes", "Metadata": LONG_METADATA}
    for name in SIZES:
        s3.put_object(**common, Key=name, Body=body_of(name))
    for name in ENCRYPTED:
        key = f"encrypted/{name}"
        s3.put_object(**common, Key=key, Body=body_of(name), ServerSideEncryption="AES256")
    s3.put_object(**common, Key="reduced", Body=body_of("large"), StorageClass="REDUCED_REDUNDANCY")


def warehouse_of(cluster):
    return {path: iceberg(cluster, path)["metadata"] for path in (TABLE, VIEW)}


def schemes_of(cluster):
    return {name: scheme_of(cluster, "sizes", name) for name in (*SIZES, "reduced")}


def populate(cluster, release):
    """Fill and back up a running store, and return the contents of `expected.json`."""
    expected, s3 = full.populate(cluster), cluster.client(0, attempts=5)
    back_up(cluster, release)
    fill_sizes(s3)
    create_table(cluster, s3)
    create_view(cluster)
    back_up(cluster, release)
    return expected | {
        "state": full.state_of(cluster, 0),
        "warehouse": warehouse_of(cluster),
        "schemes": schemes_of(cluster),
    }


def wait_until_settled(cluster, release):
    if len(cluster.nodes) > 1:
        wait_until(lambda: not cluster.cluster_command(0, "wait", code=release).returncode)


def write(directory, names=NAMES, populate=populate, options=OPTIONS):
    """Write one archive for each deployment."""
    release = Path(objstore.__file__).parents[1]
    for name in names:
        with tempfile.TemporaryDirectory(prefix="sample-") as folder:
            with full.deployment(name, Path(folder), full.WRITTEN_AT) as cluster:
                cluster.start_all(release, options)
                wait_until_settled(cluster, release)
                expected = populate(cluster, release)
                wait_until_settled(cluster, release)
                cluster.stop(*cluster.nodes)
            Path(folder, "expected.json").write_text(json.dumps(expected), encoding="utf-8")
            full.pack(Path(folder), directory / f"store-{name}.tar.xz")


if __name__ == "__main__":
    write(Path(sys.argv[1]))
