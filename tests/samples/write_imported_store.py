"""Generator of a sample volume that a real MinIO wrote and a release then imported in place. It still has MinIO's files.

It needs `minio` and `mc` from `make client-programs`. Run it as `write_service_stores.py` describes, with the commit a60ea06e.
MinIO's clock cannot be set, so `expected.json` has the time of the import. The keys in the archive protect nothing else.
`tests/compatibility/test_imported_store.py` opens the volume with the current code.
"""

import json
import os
import sys
import tempfile
from datetime import UTC, datetime
from pathlib import Path

import objstore
from objstore.config.volumes import STORE_NAME
from tests.kit.machines.minio_server import MinioServer
from tests.needs import program
from tests.samples import write_full_stores as full
from tests.samples.write_stores import LARGE, contents_of

BUCKET = "from-minio"
OBJECTS = {"small": b"small", "folder/large": LARGE}
READER = ("reader", "the-reader-secret")


def fill(minio):
    """Write two versions of each object, a delete marker and a user. Return the IDs of the current versions."""
    s3, bucket, version_ids = minio.client(), {"Bucket": BUCKET}, {}
    s3.create_bucket(**bucket)
    s3.put_bucket_versioning(**bucket, VersioningConfiguration={"Status": "Enabled"})
    for key in (*OBJECTS, "deleted"):
        s3.put_object(**bucket, Key=key, Body=b"older", Tagging="a=b", Metadata={"camera": "F3"})
    s3.delete_object(**bucket, Key="deleted")
    for key, body in OBJECTS.items():
        version_ids[key] = s3.put_object(**bucket, Key=key, Body=body)["VersionId"]
    minio.mc("admin", "user", "add", "minio", *READER)
    minio.mc("admin", "policy", "attach", "minio", "readonly", "--user", READER[0])
    return version_ids


def reset_minio_times(volume):
    """Give MinIO's files a fixed modification time, because the fingerprint of the import includes it."""
    for path in volume.rglob("*"):
        if STORE_NAME not in path.parts:
            os.utime(path, (full.WRITTEN_AT.timestamp(),) * 2)


def write(directory):
    with tempfile.TemporaryDirectory(prefix="sample-") as home:
        minio = MinioServer(Path(program("minio")).parent, Path(home, "minio"))
        del minio.environment["MINIO_KMS_SECRET_KEY"]  # The import would need it for the users.
        with minio:
            version_ids = fill(minio)
        folder, now = Path(home, "store"), datetime.now(UTC)  # noqa: TID251 - MinIO's time
        with full.deployment("single", folder, now) as store:
            (volume,) = store.directories(0)
            volume.parent.mkdir()
            reset_minio_times(minio.drives[0].rename(volume))
            (config := Path(home, "import.toml")).write_text("import_minio = true\n")
            store.start_all(Path(objstore.__file__).parents[1], ("--config", str(config)))
            store.client(0).put_object(Bucket=BUCKET, Key="after the import", Body=b"objstore")
            contents = contents_of(store.client(0))
            store.stop(0)
        expected = {"time": now.isoformat(), "version IDs": version_ids, "contents": contents}
        (folder / "expected.json").write_text(json.dumps(expected), encoding="utf-8")
        full.pack(folder, directory / "store-imported.tar.xz")


if __name__ == "__main__":
    write(Path(sys.argv[1]))
