"""A MinIO volume that the release a60ea06e imported in place must open with the current code.

`tests/samples/write_imported_store.py` generates it.
"""

from __future__ import annotations

from datetime import datetime, timedelta

import pytest
from botocore.exceptions import ClientError

from tests.compatibility.test_compressed_stores import unpack_sample
from tests.compatibility.test_service_stores import run
from tests.compatibility.test_stores import read
from tests.samples.write_full_stores import deployment
from tests.samples.write_imported_store import BUCKET, OBJECTS, READER, reset_minio_times
from tests.samples.write_stores import LARGE, contents_of


def test_imported_volume_is_complete_and_writable_and_can_be_cleaned_up(tmp_path):
    """`cleanup-minio` needs the record of a finished import, the same fingerprint of MinIO's files, and a clean check."""
    expected = unpack_sample("imported", tmp_path)
    now = datetime.fromisoformat(expected["time"]) + timedelta(minutes=10)
    with deployment("single", tmp_path, now) as store:
        (volume,) = store.directories(0)
        assert {path.name for path in volume.iterdir()} == {".minio.sys", ".objstore.sys", BUCKET}
        reset_minio_times(volume)
        store.start_all()
        s3, reader = store.client(0), store.client(0, keys=READER)
        assert contents_of(s3) == expected["contents"]
        for key, body in OBJECTS.items():
            found = reader.get_object(Bucket=BUCKET, Key=key)
            assert found["Body"].read() == body
            assert found["VersionId"] == expected["version IDs"][key]
        with pytest.raises(ClientError, match="AccessDenied"):
            reader.put_object(Bucket=BUCKET, Key="denied")

        # The import has made `strip_leading_slashes` the default of this store.
        s3.put_object(Bucket=BUCKET, Key="/small", Body=LARGE[::-1])
        assert read(s3, BUCKET, "small") == LARGE[::-1]

        changed = contents_of(s3)
        run(store, "cleanup-minio", volume, "--yes")
        assert [path.name for path in volume.iterdir()] == [".objstore.sys"]
        assert contents_of(s3) == changed
