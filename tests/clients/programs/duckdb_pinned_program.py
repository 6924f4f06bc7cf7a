"""DuckDB with credentials that are pinned to a snapshot. Argument: the bucket of `tests/clients/test_snapshots.py`."""

from __future__ import annotations

import importlib.resources
import os
import sys
from pathlib import Path

import duckdb


def main(bucket: str) -> None:
    package = Path(str(importlib.resources.files("duckdb_extension_httpfs")))
    (extension,) = package.rglob("httpfs.duckdb_extension")
    database = duckdb.connect()
    database.execute(f"LOAD '{extension}'")
    database.execute(
        """
        CREATE SECRET (
            TYPE s3, KEY_ID '{AWS_ACCESS_KEY_ID}', SECRET '{AWS_SECRET_ACCESS_KEY}', SESSION_TOKEN '{AWS_SESSION_TOKEN}',
            REGION '{AWS_REGION}', ENDPOINT '{address}', URL_STYLE 'path', USE_SSL false
        )
        """.format(address=os.environ["AWS_ENDPOINT_URL"].removeprefix("http://"), **os.environ)
    )
    rows = database.execute("SELECT n FROM read_csv(?) ORDER BY n", [f"s3://{bucket}/**/*.csv"])
    assert rows.fetchall() == [(1,), (2,)]


if __name__ == "__main__":
    main(sys.argv[1])
