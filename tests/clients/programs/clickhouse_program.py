"""ClickHouse as a library: runs the SQL of the first argument, and compares its last result with the second."""

from __future__ import annotations

import json
import sys
import tempfile

from chdb.session import Session

# A session without a directory drops the catalog's tables when it closes.
with tempfile.TemporaryDirectory() as folder, Session(folder) as session:
    for statement in filter(str.strip, sys.argv[1].split(";")):
        output = str(session.query(statement, "JSONCompactEachRow"))
rows = [json.loads(line) for line in output.splitlines()]
assert rows == json.loads(sys.argv[2]), rows
