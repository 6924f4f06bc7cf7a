"""The latency of the Iceberg REST catalog beside PyIceberg's SQL catalog on SQLite. Both keep their files in the same objstore.

Usage: python -m benchmarks.iceberg_bench [--tables 10,2000] [--rounds 30]

The catalogs take turns, and each figure is a median. A commit sets a property, so it measures the catalog alone. An append also
writes a Parquet file and manifests. The other tables of each catalog are only pointers, because no measured request reads them.
"""

from __future__ import annotations

import argparse
import json
import os
import tempfile
from statistics import median
from time import perf_counter

import pyarrow
from pyiceberg.catalog.sql import IcebergTables, SqlCatalog
from sqlalchemy.orm import Session

from objstore.model.buckets.warehouse import ICEBERG_CATALOG_KEY
from objstore.testing import S3Server
from objstore.testing.own_client import OwnClient
from objstore.testing.raw_client import RawCall
from objstore.testing.warehouses import make_warehouse, open_catalog

DATA = pyarrow.table({f"column_{number}": [1, 2, 3] for number in range(10)})
METADATA = "metadata/00001-00000000-0000-0000-0000-000000000000.metadata.json"


def add_pointers(server: S3Server, bucket: str, sql: SqlCatalog, count: int) -> None:
    locations = {f"table_{n:05}": f"db/table_{n:05}/{n:012x}" for n in range(count)}
    path = f"/{bucket}/{ICEBERG_CATALOG_KEY.decode()}"
    with OwnClient(server) as client:
        client.ask(RawCall("DELETE", f"/_/api/v1/warehouses/{bucket}"))
        state = json.loads(client.ask(RawCall("GET", path)).body)
        pointers = {name: [f"{key}/{METADATA}", [key]] for name, key in locations.items()}
        state["namespaces"]["db"]["tables"] |= pointers
        client.ask(RawCall("PUT", path, body=json.dumps(state).encode()))
    make_warehouse(server, bucket)
    with Session(sql.engine) as session, session.begin():
        session.add_all(
            IcebergTables(
                catalog_name=sql.name,
                table_namespace="db",
                table_name=name,
                metadata_location=f"s3://files/{key}/{METADATA}",
                previous_metadata_location=None,
            )
            for name, key in locations.items()
        )


def timed(work, *arguments):
    started = perf_counter()
    result = work(*arguments)
    return result, (perf_counter() - started) * 1000


def set_property(table, number: int) -> None:
    table.transaction().set_properties(round=str(number)).commit_transaction()


def measure(server: S3Server, folder: str, tables: int, rounds: int) -> None:
    files = {
        "s3.endpoint": server.endpoint_url,
        "s3.access-key-id": server.access_key,
        "s3.secret-access-key": server.secret_key,
        "s3.region": server.region,
    }
    uri = f"sqlite:///{folder}/{tables}.sqlite"
    sql = SqlCatalog("sql", uri=uri, warehouse=f"s3://files/{tables}", **files)
    with server.bucket() as bucket, open_catalog(server, bucket) as rest:
        for catalog in (rest, sql):
            catalog.create_namespace("db")
            catalog.create_table("db.t", DATA.schema).append(DATA)
        add_pointers(server, bucket, sql, tables - 1)
        assert len(rest.list_tables("db")) == len(sql.list_tables("db")) == tables
        times = {name: ([], []) for name in ("load", "commit", "append")}
        for number in range(rounds):
            for side, catalog in enumerate((rest, sql)):
                table, load_ms = timed(catalog.load_table, "db.t")
                times["load"][side].append(load_ms)
                times["commit"][side].append(timed(set_property, table, number)[1])
                times["append"][side].append(timed(table.append, DATA)[1])
    for name, sides in times.items():
        ours, theirs = map(median, sides)
        print(f"| {tables:,} | {name} | {ours:.1f} | {theirs:.1f} | {ours / theirs:.2f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tables", default="10,2000")
    parser.add_argument("--rounds", type=int, default=30)
    options = parser.parse_args()
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    print("| Tables | Request | objstore, ms | SQL catalog, ms | Ratio |\n|---|---|---|---|---|")
    with (
        tempfile.TemporaryDirectory(dir="/var/tmp") as folder,
        S3Server(f"{folder}/data", buckets="files") as server,
    ):
        for tables in map(int, options.tables.split(",")):
            measure(server, folder, tables, options.rounds)


if __name__ == "__main__":
    main()
