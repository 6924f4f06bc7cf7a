"""ClickHouse as a library: runs the SQL of the first argument, and compares its last result with the second."""

from __future__ import annotations

import json
import sys

from chdb.session import Session

session = Session()
for statement in filter(str.strip, sys.argv[1].split(";")):
    result = session.query(statement, "JSONCompactEachRow")
rows = [json.loads(line) for line in str(result).splitlines()]
assert rows == json.loads(sys.argv[2]), rows
