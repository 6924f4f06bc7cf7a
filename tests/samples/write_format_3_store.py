"""Generator of a sample store in catalog format 3, with a change log.

    .venv/bin/python -m tests.samples.write_format_3_store

The archive also holds `expected.json`: a token of the change feed, and the changes after it.
`tests/compatibility/test_format_3_store.py` opens the store. Do not regenerate it after a release has written this format.
"""

import json
import tempfile
from pathlib import Path

from tests.kit.clients.change_feed import read_feed
from tests.samples.write_full_stores import WRITTEN_AT, deployment, pack

ARCHIVE = Path(__file__).with_name("store-format-3.tar.xz")
BUCKET = "changes"


def fill(server):
    """Return the token from before the changes."""
    s3, target = server.client(0), {"Bucket": BUCKET, "Key": "a"}
    s3.create_bucket(Bucket=BUCKET)
    s3.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
    server.admin(0, f"buckets/{BUCKET}/change-feed", "PUT", {"retention_seconds": 86400})
    token = server.admin(0, f"buckets/{BUCKET}/changes")["token"]
    written = s3.put_object(**target, Body=b"a", ContentType="text/plain", Metadata={"b": "c"})
    s3.put_object_tagging(**target, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    s3.copy_object(Bucket=BUCKET, Key="b", CopySource=target)
    s3.delete_object(**target)
    s3.delete_object(**target, VersionId=written["VersionId"])
    return token


def write():
    with tempfile.TemporaryDirectory() as folder:
        with deployment("single", Path(folder), WRITTEN_AT) as server:
            server.start_all()
            token = fill(server)
            expected = {"token": token, "changes": read_feed(server, 0, BUCKET, token)[0]}
            server.stop(0)
        Path(folder, "expected.json").write_text(json.dumps(expected), encoding="utf-8")
        pack(Path(folder), ARCHIVE)


if __name__ == "__main__":
    write()
