"""s3fs with credentials that are pinned to a snapshot. Argument: the bucket of `tests/clients/test_snapshots.py`."""

from __future__ import annotations

import os
import sys

import s3fs


def main(bucket: str) -> None:
    files = s3fs.S3FileSystem(endpoint_url=os.environ["AWS_ENDPOINT_URL"])
    assert files.cat(f"{bucket}/**/*.csv") == {
        f"{bucket}/table/changed.csv": b"n\n1\n",
        f"{bucket}/table/deleted.csv": b"n\n2\n",
    }
    assert files.ls(bucket, detail=False) == [f"{bucket}/table"]
    try:
        files.pipe_file(f"{bucket}/new", b"")
    except PermissionError:
        return
    raise AssertionError("pinned credentials wrote an object")


if __name__ == "__main__":
    main(sys.argv[1])
