"""Writes that are logged but not yet applied become visible at the next start, so their data counts as referenced."""

from __future__ import annotations

import os

import msgspec
import pytest
from click.testing import CliRunner

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.manifest import MANIFEST_NAME
from objstore.backup.restoring.restore import restore_backup
from objstore.cli.restore import restore
from objstore.integrity.live_copy_repair import repair_copy
from objstore.integrity.store_check import check_store
from tests.kit.catalogues.tiny_stores import TinyServer
from tests.kit.catalogues.unapplied_writes import left_unapplied

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("tiny_layout")]

OLD, NEW = os.urandom(200_000), os.urandom(200_000)


def shards_in(*directories):
    return {path for directory in directories for path in directory.glob("shards/*/*")}


@pytest.fixture
def server(tmp_path):
    """A running server on three directories with an object, and with a versioned bucket."""
    directories = [tmp_path / name for name in "abc"]
    with TinyServer(directories, buckets=["plain", "versioned"]) as running:
        client = running.client()
        client.put_object(Bucket="plain", Key="overwritten", Body=OLD)
        client.put_bucket_versioning(
            Bucket="versioned", VersioningConfiguration={"Status": "Enabled"}
        )
        yield running


def write_each_kind(client):
    """Write data by each kind of request; return the names under which reports list it."""
    client.put_object(Bucket="plain", Key="overwritten", Body=NEW)
    version = client.put_object(Bucket="versioned", Key="a\x1b[2J\nb", Body=NEW)["VersionId"]
    for key in ("open", "completed"):
        upload = {"Bucket": "plain", "Key": key}
        upload["UploadId"] = client.create_multipart_upload(**upload)["UploadId"]
        etag = client.upload_part(**upload, PartNumber=1, Body=NEW)["ETag"]
    parts = {"Parts": [{"PartNumber": 1, "ETag": etag}]}
    client.complete_multipart_upload(**upload, MultipartUpload=parts)
    return {
        "plain/overwritten",
        rf"versioned/a\x1b[2J\nb (version {version})",
        "plain/open (incomplete multipart upload)",
        "plain/completed",
    }


def test_a_backup_holds_the_data_of_unapplied_writes(server, tmp_path):
    """The restored replicas commit these entries; without their shards the objects are listed and answer 500."""
    with left_unapplied(server) as client:
        write_each_kind(client)
    made = create_backup(server.directories, Request(tmp_path / "backup"))
    assert made.manifest.unreadable == ()
    places = [tmp_path / name for name in "xyz"]
    restore_backup(made.folder, places)
    with TinyServer(places) as restored:
        client = restored.client()
        for key in ("overwritten", "completed"):
            assert client.get_object(Bucket="plain", Key=key)["Body"].read() == NEW
    assert check_store(places).unreadable == []


def test_a_backup_holds_both_outcomes_of_a_write_that_a_minority_has_logged(server, tmp_path):
    """The next leader keeps or drops that entry, depending on which replicas answer first."""
    with left_unapplied(server, logged_in=server.directories[2:]) as client:
        client.put_object(Bucket="plain", Key="overwritten", Body=NEW)
    folder = create_backup(server.directories, Request(tmp_path / "backup")).folder
    saved = [path.read_bytes() for path in shards_in(*folder.glob("?"))]
    assert all(any(body[:1000] in shard for shard in saved) for body in (OLD, NEW))


def test_restore_names_the_objects_that_an_earlier_version_left_out(server, tmp_path):
    """Its backups hold the shards of the applied state only, and their manifests list nothing as unreadable."""
    applied = {path.name for path in shards_in(*server.directories)}
    with left_unapplied(server) as client:
        names = write_each_kind(client)
    made = create_backup(server.directories, Request(tmp_path / "backup"))
    for path in shards_in(*made.folder.glob("?")):
        if path.name not in applied:
            path.unlink()
    manifest = msgspec.structs.replace(made.manifest, shards=len(applied))
    (made.folder / MANIFEST_NAME).write_bytes(msgspec.json.encode(manifest))
    places = [tmp_path / name for name in "xyz"]
    words = [str(made.folder), *(f"--to={place}" for place in places)]
    done = CliRunner().invoke(restore, words, standalone_mode=False)
    heading, *listed, next_step = done.stderr.splitlines()
    assert (done.return_value, heading) == (1, "objects whose data is missing from the backup: 4")
    assert {line.strip() for line in listed} == names
    assert "scrub list" in next_step
    with TinyServer(places) as restored:
        client = restored.client()
        client.put_object(Bucket="plain", Key="overwritten", Body=OLD)
        client.list_objects_v2(Bucket="versioned")
    assert set(check_store(places).unreadable) == names - {"plain/overwritten"}


def test_check_and_the_start_of_a_copy_see_unapplied_writes(server):
    """A shard left in the trash is purged after the start, and `check` would call a store whole that is not."""
    before = shards_in(*server.directories)
    with left_unapplied(server) as client:
        names = write_each_kind(client)
    written = shards_in(*server.directories) - before
    for path in written:
        path.rename(path.parents[2] / "trash" / path.name)
    assert set(check_store(server.directories).unreadable) == names
    assert repair_copy(server.directories) == []
    assert all(path.exists() for path in written)
