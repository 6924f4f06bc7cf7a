"""DuckDB with its Iceberg extension: runs the SQL of the first argument, and compares its result with the second."""

from __future__ import annotations

import importlib.util
import json
import sys
from pathlib import Path

import duckdb

database = duckdb.connect(config={"autoinstall_known_extensions": False})
for name in ("httpfs", "avro", "iceberg"):
    (folder,) = importlib.util.find_spec(f"duckdb_extension_{name}").submodule_search_locations
    (extension,) = Path(folder).rglob(f"{name}.duckdb_extension")
    database.execute(f"LOAD '{extension}'")
rows = database.execute(sys.argv[1]).fetchall()
assert list(map(list, rows)) == json.loads(sys.argv[2]), rows
