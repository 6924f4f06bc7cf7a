"""The backup with one copy of a standalone store, and restores that change the layout."""

from __future__ import annotations

import os
import shutil
from contextlib import closing
from unittest.mock import patch

import apsw
import pytest

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.manifest import backups_in
from objstore.backup.restoring.restore import restore_backup
from objstore.backup.shards import block_layout
from objstore.cli.backup import backup
from objstore.cli.restore import restore
from objstore.integrity.store_check import check_store
from objstore.integrity.store_reader import read_layout
from objstore.model.startup import StartupError
from tests.kit.catalogues.tiny_stores import TinyServer
from tests.kit.waiting import wait_until
from tests.samples.write_stores import LARGE, contents_of, fill, go_on_with_upload
from tests.unit.backup.creating.test_cluster import BUCKET, run, scene

pytestmark = pytest.mark.usefixtures("tiny_layout")

__all__ = ["scene"]


def places(home, count, name="new"):
    return [home / f"{name}-{number}" for number in range(count)]


def inodes(folder):
    return {path.stat().st_ino for path in folder.glob("1/shards/*/*")}


@pytest.mark.parametrize(
    ("scene", "is_one_copy", "count", "catalog_count", "survived"),
    [(4, True, 1, 0, 0), (1, True, 6, 0, 1), (4, False, 3, 0, 1), (2, False, 4, 3, 1)],
    indirect=["scene"],
)
def test_any_backup_is_restored_onto_any_number_of_drives(
    scene, tmp_path, is_one_copy, count, catalog_count, survived
):
    fill(scene.client)
    made = scene.back_up_drives(is_one_copy=is_one_copy)
    assert (made.manifest.is_complete, made.manifest.is_one_moment) == (True, True)
    data, catalog = places(tmp_path, count), places(tmp_path, catalog_count, "catalog")
    restored = restore_backup(made.folder, data, catalog_dirs=catalog)
    assert restored.damaged + restored.unreadable + restored.warnings == []
    assert (restored.survival.drives, check_store([*data, *catalog]).is_whole) == (survived, True)
    rings = read_layout([*data, *catalog])
    if survived:
        shutil.rmtree((catalog or data)[0])  # the drive on which the catalog was built
    arguments = [f"--catalog-dir={path}" for path in catalog if path.exists()]
    with TinyServer([path for path in data if path.exists()], arguments=arguments) as server:
        assert contents_of(server.client()) == contents_of(scene.client)
        go_on_with_upload(server.client())
    assert read_layout([*data, *catalog]).data.version == rings.data.version == 1


@pytest.mark.parametrize("scene", [4], indirect=True)
def test_it_is_complete_without_a_drive_and_with_a_damaged_replica(scene, tmp_path):
    scene.put("large")
    scene.put("small", b"the-inline-data")
    copies = [shutil.copytree(one, tmp_path / "copy" / one.name) for one in scene.directories]
    expected = contents_of(scene.client)
    holders = [one for one in copies if rows_in(one)]
    with closing(apsw.Connection(str(holders[0] / "catalog.sqlite"))) as connection:
        connection.execute("UPDATE inline SET data=x'00'")
    shutil.rmtree(
        holders[1] if len(holders) > 2 else next(one for one in copies if one not in holders)
    )
    made = create_backup(copies, Request(scene.to), is_one_copy=True)
    assert (made.manifest.is_complete, "was left out" in made.cautions[-1]) == (True, True)
    assert contents_of(scene.serve(made)) == expected


def rows_in(directory):
    with closing(apsw.Connection(str(directory / "catalog.sqlite"))) as connection:
        return connection.execute("SELECT count(*) FROM inline").get


@pytest.mark.parametrize("scene", [1], indirect=True)
def test_rows_without_an_intact_replica_are_named_and_the_rest_is_saved(scene, tmp_path):
    for key in ("damaged", "intact"):
        scene.put(key)
    copy = shutil.copytree(scene.directories[0], tmp_path / "copy")
    with closing(apsw.Connection(str(copy / "catalog.sqlite"))) as connection:
        connection.execute("UPDATE objects SET record=x'0001' WHERE key=CAST('damaged' AS BLOB)")
    made = create_backup([copy], Request(scene.to), is_one_copy=True)
    assert (made.manifest.unreadable, made.manifest.shards) == (
        (f"{BUCKET}/damaged",),
        len(inodes(made.folder)),
    )
    targets = places(tmp_path, 3)
    result = run(restore, made.folder, *(f"--to={one}" for one in targets))
    assert (result.return_value, "no replica to spare" in result.stdout) == (1, True), result.output
    with TinyServer(targets) as server:
        assert server.client().get_object(Bucket=BUCKET, Key="intact")["Body"].read() == LARGE


@pytest.mark.parametrize("has_copy", [False, True])
def test_a_rewrite_for_more_drives_changes_no_file_of_the_backup(tmp_path, has_copy):
    drives, request = places(tmp_path, 4, "drive"), Request(tmp_path / "backups")
    with TinyServer(drives[:2], buckets=[BUCKET]) as server:
        client = server.client()
        client.put_object(Bucket=BUCKET, Key="large", Body=os.urandom(9 * 2**20))
        if has_copy:
            client.copy_object(Bucket=BUCKET, Key="copy", CopySource=f"{BUCKET}/large")
        expected = contents_of(client)
    first = create_backup(drives[:2], request, is_one_copy=True)
    with TinyServer(drives) as server:
        wait_until(lambda: b"\nobjstore_data_in_place 1" in server.get("/_/metrics")[1])
    second = create_backup(drives, request, is_one_copy=True)
    names = [{path.name for path in one.folder.glob("1/shards/*/*")} for one in (first, second)]
    assert (inodes(second.folder), names[0] & names[1]) == (inodes(first.folder), set())
    restore_backup(second.folder, [tmp_path / "new"])
    with TinyServer(tmp_path / "new") as server:
        assert contents_of(server.client()) == expected


@pytest.mark.parametrize("scene", [1], indirect=True)
def test_a_store_with_one_drive_changes_the_form_without_copying_data(scene):
    scene.put("key")
    first, second = (scene.back_up_drives(is_one_copy=one).folder for one in (False, True))
    assert inodes(first) == inodes(second) == {path.stat().st_ino for path in scene.shard_files()}


def test_files_that_an_earlier_release_named_are_still_linked(scene, monkeypatch):
    def as_released(layout, extent):
        layout.has_store_ids = True
        fields = extent.data_id, extent.part, extent.size, extent.block_size
        return type(extent)(*fields, block_layout.ONE_COPY, block_layout.FIRST_RING)

    scene.put("old")
    with monkeypatch.context() as patch:
        patch.setattr(block_layout.OneCopyLayout, "__call__", as_released)
        old = inodes(scene.back_up().folder)
    scene.put("new")
    scene.back_up()
    made = scene.back_up(keep=1)
    assert old < inodes(made.folder)
    assert contents_of(scene.serve(made)) == contents_of(scene.client)


@pytest.mark.parametrize("is_cluster", [False, True])
def test_a_bucket_is_left_out_and_its_last_backup_stays(scene, tmp_path, is_cluster):
    scene.client.create_bucket(Bucket="cache")
    scene.client.put_object(Bucket="cache", Key="large", Body=LARGE)
    scene.client.put_object(Bucket="cache", Key="small", Body=b"a secret")
    scene.put("small", os.urandom(3_000))
    whole = scene.back_up_drives().folder
    given = [f"--{name.replace('_', '-')}={text}" for name, text in scene.front.given.items()]
    words = [*(given if is_cluster else scene.directories), f"--to={scene.to}", "--keep=1"]
    for _ in range(2):
        result = run(backup, *words, "--exclude-bucket=cache", "--exclude-bucket=typo")
    assert result.return_value == 0, result.output
    for text in ("not in the backup: cache.", "no bucket typo", f"has not removed {whole}"):
        assert text in result.output
    (first, _), (folder, manifest) = backups_in(scene.to)
    assert (first, manifest.shards, manifest.excluded_buckets) == (whole, 0, ("cache",))
    assert not any(b"a secret" in path.read_bytes() for path in folder.glob("1/catalog/*"))
    with pytest.raises(StartupError, match="left out with `backup --exclude-bucket`"):
        restore_backup(folder, [scene.restored], buckets=["cache"])
    assert "not in the backup: cache." in run(restore, folder, "--to", scene.restored).stdout
    with TinyServer(scene.restored) as server:
        assert contents_of(server.client()) == {BUCKET: contents_of(scene.client)[BUCKET]}


def test_a_bucket_that_the_previous_backup_left_out_is_not_copied_again(scene):
    scene.put("key")
    first = scene.back_up_drives()
    scene.back_up_drives(excluded_buckets=[BUCKET])
    assert inodes(scene.back_up_drives().folder) == inodes(first.folder) != set()


@pytest.mark.parametrize("is_one_copy", [False, True])
def test_a_prefix_is_restored_with_its_versions_and_nothing_else(scene, is_one_copy):
    client = scene.client
    client.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
    client.create_bucket(Bucket="other")
    client.put_object(Bucket="other", Key="in/key", Body=LARGE)
    for folder in ("in", "out"):
        for body in (b"first", LARGE):
            scene.put(f"{folder}/key", body)
        client.delete_object(Bucket=BUCKET, Key=f"{folder}/key")
        for name in ("parts", "open"):
            names = {"Bucket": BUCKET, "Key": f"{folder}/{name}"}
            names["UploadId"] = client.create_multipart_upload(**names)["UploadId"]
            etag = client.upload_part(**names, PartNumber=1, Body=LARGE)["ETag"]
            if name == "parts":
                parts = {"Parts": [{"PartNumber": 1, "ETag": etag}]}
                client.complete_multipart_upload(**names, MultipartUpload=parts)
    folder = scene.back_up_drives(is_one_copy=is_one_copy).folder
    words = folder, "--to", scene.restored, "--bucket", BUCKET, "--prefix"
    result = run(restore, *words, "/in/")
    assert (result.return_value, "no key in these buckets" in result.stderr) == (2, True)
    with patch.dict(os.environ, OBJSTORE_CONFIG=os.devnull):
        result = run(restore, *words, "in/")
    assert "temporary store: env -u OBJSTORE_CONFIG objstore-node serve " in result.stdout
    assert (result.return_value, "Restored 4 versions" in result.stdout) == (0, True), result.output
    stored_bytes = sum(path.stat().st_size for path in scene.restored.glob("shards/*/*"))
    assert (stored_bytes // len(LARGE), check_store([scene.restored]).is_whole) == (3, True)
    with TinyServer(scene.restored) as server:
        part = server.client()
        assert [bucket["Name"] for bucket in part.list_buckets()["Buckets"]] == [BUCKET]
        found, wanted = (
            part.list_object_versions(Bucket=BUCKET),
            client.list_object_versions(Bucket=BUCKET, Prefix="in/"),
        )
        assert (found["Versions"], found["DeleteMarkers"]) == (
            wanted["Versions"],
            wanted["DeleteMarkers"],
        )
        assert part.get_object(Bucket=BUCKET, Key="in/parts")["Body"].read() == LARGE
        (upload,) = part.list_multipart_uploads(Bucket=BUCKET)["Uploads"]
        part.abort_multipart_upload(Bucket=BUCKET, Key="in/open", UploadId=upload["UploadId"])
        for version in found["Versions"] + found["DeleteMarkers"]:
            part.delete_object(Bucket=BUCKET, Key=version["Key"], VersionId=version["VersionId"])
        part.delete_bucket(Bucket=BUCKET)  # The counters were exact.


@pytest.mark.parametrize("scene", [4], indirect=True)
def test_a_backup_that_has_lost_shards_gives_full_redundancy_only_in_a_new_layout(scene, tmp_path):
    scene.put("key", bytes(2**20))
    folder = scene.back_up_drives(is_one_copy=False).folder
    for number in "12":
        shutil.rmtree(folder / number / "shards")
    same = restore_backup(folder, places(tmp_path, 4, "same"))
    other = restore_backup(folder, places(tmp_path, 5))
    assert (same.survival.data, same.unreadable, other.survival.data, other.unreadable) == (
        0,
        [],
        2,
        [],
    )
