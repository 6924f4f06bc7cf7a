"""The bytes that records, logs and backups take on a server with one directory. It needs no idle machine.

    python -m benchmarks.space_bench

One client uploads empty objects with a content type, a CRC32 checksum and unordered keys.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from random import Random

from pyiceberg.schema import Schema
from pyiceberg.types import LongType, NestedField

from benchmarks.large_costs import disk_bytes
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, open_catalog_reader
from objstore.model.buckets.warehouse import ICEBERG_CATALOG_KEY
from objstore.testing import S3Server
from objstore.testing.own_client import OwnClient
from objstore.testing.raw_client import RawCall
from objstore.testing.warehouses import open_catalog

OBJECTS = 1_000
SAMPLE = 50
KEY_BYTES = 30
SHAPES = ((30, 0), (30, 700), (30, 2_040), (300, 0), (800, 0), (900, 0))
"""The bytes of an object's key and of its user metadata."""
HEADERS = (("content-type", "application/octet-stream"), ("x-amz-checksum-crc32", "AAAAAA=="))
Figures = Iterator[tuple[str, float]]


class Store:
    """A running server and its catalog file."""

    def __init__(self, server: S3Server, client: OwnClient) -> None:
        self.server, self.client = server, client
        self.catalog = server.directories[0] / CATALOG_FILE_NAME

    def send(self, method: str, path: str, document: object = None) -> bytes:
        body = b"" if document is None else json.dumps(document).encode()
        return self.client.ask(RawCall(method, path, body=body)).body

    def upload(
        self, bucket: str, count: int, *headers: tuple[str, str], key_bytes: int = KEY_BYTES
    ) -> None:
        """Every call uses the same sequence of keys."""
        random = Random(0)
        for _ in range(count):
            path = f"/{bucket}/{random.randbytes(key_bytes // 2).hex()}"
            self.client.ask(RawCall("PUT", path, headers=HEADERS + headers))

    def query(self, statement: str) -> float:
        with closing(open_catalog_reader(self.catalog)) as connection:
            return float(connection.execute(statement).get)


def records(store: Store) -> Figures:
    """This needs an empty store."""
    length = "SELECT avg(length(record)) FROM {}"
    store.send("PUT", "/records")
    store.send("PUT", "/_/api/v1/buckets/records/change-feed", {"retention_seconds": 3600})
    store.upload("records", SAMPLE)
    plain = store.query(length.format("objects"))
    yield "Object record, without its key", plain - KEY_BYTES
    yield "Change record, without its key", store.query(length.format("changes")) - KEY_BYTES
    store.upload("records", SAMPLE, ("x-amz-server-side-encryption", "AES256"))
    yield "Added to a record by SSE-S3", store.query(length.format("objects")) - plain


def catalog_space(store: Store) -> Figures:
    """The results of recent commands expire, so they do not count."""
    used = (
        "SELECT sum(pgsize) FROM dbstat JOIN sqlite_schema USING (name) WHERE tbl_name != 'results'"
    )
    for number, (key_bytes, metadata_bytes) in enumerate(SHAPES):
        store.send("PUT", f"/shape-{number}")
        metadata = [("x-amz-meta-m", "m" * (metadata_bytes - 1))] if metadata_bytes else []
        before = store.query(used)
        store.upload(f"shape-{number}", OBJECTS, *metadata, key_bytes=key_bytes)
        title = f"Catalog per object, key of {key_bytes} B, metadata of {metadata_bytes} B"
        yield title, (store.query(used) - before) / OBJECTS


def backup_growth(store: Store) -> Figures:
    """The overwritten keys are few, so that they rarely share a page, as in a large store."""
    source, overwrites = store.catalog.parent, OBJECTS // 50
    target, program = source.with_name("backups"), Path(sys.executable).with_name("objstore-node")

    def added() -> int:
        before = disk_bytes(target)
        subprocess.check_output([program, "backup", source, "--to", target])
        return disk_bytes(target) - before

    added()
    fixed = added()
    store.upload("shape-0", overwrites)
    yield "Backup per overwritten object", (added() - fixed) / overwrites


def wal_growth(store: Store) -> Figures:
    """An open read transaction prevents resets of the WAL, as it does while a backup copies the catalog."""
    wal = Path(f"{store.catalog}-wal")
    with closing(open_catalog_reader(store.catalog)) as connection, connection:
        connection.execute("SELECT count(*) FROM objects").fetchall()
        reusable = wal.stat().st_size
        while (before := wal.stat().st_size) == reusable:
            store.upload("shape-0", SAMPLE)
        store.send("PUT", "/wal")
        store.upload("wal", OBJECTS)
        yield "WAL per PUT during a backup", (wal.stat().st_size - before) / OBJECTS


def iceberg_catalog(store: Store) -> Figures:
    path = f"/tables/{ICEBERG_CATALOG_KEY.decode()}"
    store.send("PUT", "/tables")
    with open_catalog(store.server, "tables") as catalog:
        catalog.create_namespace("sales")
        before = len(store.send("GET", path))
        for number in range(SAMPLE):
            catalog.create_table(
                f"sales.table_{number:05}", Schema(NestedField(1, "n", LongType()))
            )
        yield "Iceberg catalog object per table", (len(store.send("GET", path)) - before) / SAMPLE


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    print("| Figure | Bytes |\n|---|---|")
    with tempfile.TemporaryDirectory() as folder, S3Server(f"{folder}/data") as server:
        for measure in (records, iceberg_catalog, catalog_space, backup_growth, wal_growth):
            with OwnClient(server) as client:
                for title, size in measure(Store(server, client)):
                    print(f"| {title} | {size:,.0f} |", flush=True)


if __name__ == "__main__":
    main()
