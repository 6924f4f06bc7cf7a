"""The in-place import and `cleanup-minio`, on a constructed volume with MinIO's plain-file layout."""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import shutil
from functools import partial

import pytest
from click.testing import CliRunner

from objstore.cli.main import cli
from objstore.config.validation import check
from objstore.config.volumes import STORE_NAME, store_directories
from objstore.minio_takeover.record import inspect_store
from objstore.minio_takeover.space import needed_bytes
from objstore.minio_takeover.start import open_with_takeover
from objstore.minio_takeover.translation import translate
from objstore.minio_takeover.unfinished_store import finish_discarding
from objstore.model.startup import StartupError
from objstore.observability.readiness import Readiness
from objstore.operating_system.clock import SystemClock
from objstore.server.node import open_node
from tests.kit.minio_files import ConstructedSet
from tests.kit.waiting import until

pytestmark = pytest.mark.usefixtures("small_layout")


def write(path, content=b""):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)


@pytest.fixture
def volume(tmp_path):
    volume, body = tmp_path / "data", bytes(200_000)
    metadata = json.dumps({"meta": {"etag": hashlib.md5(body).hexdigest()}})
    write(volume / ".minio.sys/format.json", b'{"format":"fs","id":"1"}')
    write(volume / ".minio.sys/buckets/tmp/a/b/fs.json", metadata.encode())
    write(volume / "tmp/a/b", body)
    (volume / "empty").mkdir()
    return volume


def settings_of(*volumes, **values):
    values = {"import_minio": "true", "workers": "1", **values}
    environ = {f"OBJSTORE_{name.upper()}": value for name, value in values.items()}
    return translate([*map(str, volumes)], {}, environ).settings


def start(volume, **values):
    """Open the store, and close it when its replicas are in place. Return the banner."""

    async def run():
        opener, settings = partial(open_node, clock=SystemClock()), settings_of(volume, **values)
        async with open_with_takeover(opener, settings, Readiness()) as node:
            await until(lambda: not node.replica_statistics().unaligned)
            return "\n".join(node.notices)

    return asyncio.run(run())


def command(*words):
    result = CliRunner().invoke(cli, [*map(str, words)], standalone_mode=False)
    return result.return_value, result.output


def refusal(volume):
    code, output = command("cleanup-minio", volume)
    assert code == 2
    assert (volume / "tmp/a/b").exists()
    return output


def test_the_old_files_are_removed_only_while_the_store_has_everything(volume, tmp_path):
    assert "no store" in refusal(volume)
    assert "cleanup-minio" in start(volume)
    (volume / ".minio.sys/tmp").mkdir()
    assert "NOT IMPORTED" not in start(volume, import_minio="false")

    write(volume / "tmp/new")
    os.utime(volume / ".minio.sys/tmp", (0, 0))
    for _ in range(2):
        assert "NOT IMPORTED" in start(volume)
    assert "has written" in refusal(volume)
    (volume / "tmp/new").unlink()

    (shard,) = volume.glob(f"{STORE_NAME}/shards/*/*")
    shard.rename(tmp_path / "shard")
    assert "damaged" in refusal(volume)
    (tmp_path / "shard").rename(shard)

    assert json.loads(command("cleanup-minio", volume, "--dry-run", "--json")[1])["files"] == 3
    (volume / ".minio.sys").rename(volume / ".minio.sys.removing")
    assert "Removed 3 files" in command("cleanup-minio", volume)[1]
    assert [path.name for path in volume.iterdir()] == [STORE_NAME]
    assert command("check", volume)[0] == 0
    assert command("backup", volume, "--to", tmp_path / "backups")[0] == 0
    shutil.rmtree(volume / STORE_NAME)
    (volume / STORE_NAME).mkdir()
    assert command("restore", *tmp_path.glob("backups/*Z"), "--to", volume)[0] == 0
    (volume / "made").mkdir()
    assert "MinIO" not in start(volume)
    assert inspect_store([volume / STORE_NAME])[1] == {"tmp", "empty", "made"}


def test_the_store_adopts_a_catalog_drive_after_the_import_and_the_cleanup_finds_it(volume):
    ssd = volume.with_name("ssd")
    write(volume / "tmp/a/b", b"damaged")
    with pytest.raises(StartupError):
        start(volume, catalog_dirs=str(ssd))
    assert not ssd.exists()
    write(volume / "tmp/a/b", bytes(200_000))
    assert "cleanup-minio" in start(volume, catalog_dirs=str(ssd))
    assert "cleanup-minio" in start(volume, catalog_dirs=str(ssd), import_minio="false")

    ssd.rename(ssd.with_name("unmounted"))
    with pytest.raises(StartupError, match=str(ssd)):
        start(volume, catalog_dirs=str(ssd))
    assert "damaged" in refusal(volume)
    ssd.with_name("unmounted").replace(ssd)
    (volume / STORE_NAME / "objstore-minio-outcome.json").unlink()
    assert "Removed 3 files" in command("cleanup-minio", volume)[1]
    assert command("check", volume)[0] == 0


@pytest.mark.parametrize("note", [None, b"{}"])
@pytest.mark.parametrize("name", ["tmp/a/b", "tmp/in-parts"])
def test_without_the_digest_the_cleanup_compares_plain_files_with_the_store(volume, note, name):
    parts = [bytes(5 << 20), b"end"]
    digests = b"".join(hashlib.md5(part).digest() for part in parts)
    metadata = {
        "meta": {"etag": f"{hashlib.md5(digests).hexdigest()}-2"},
        "parts": [{"number": n, "size": len(part)} for n, part in enumerate(parts, 1)],
    }
    write(volume / ".minio.sys/buckets/tmp/in-parts/fs.json", json.dumps(metadata).encode())
    write(volume / "tmp/in-parts", b"".join(parts))
    start(volume)
    outcome = volume / STORE_NAME / "objstore-minio-outcome.json"
    outcome.unlink()
    if note:
        outcome.write_bytes(note)
    file = volume / name
    status, original = file.stat(), file.read_bytes()

    def replace_content(content):
        file.write_bytes(content)
        os.utime(file, ns=(status.st_atime_ns, status.st_mtime_ns))

    replace_content(original[:-1] + b"!")
    assert f"{file} does not match its object" in refusal(volume)
    replace_content(original)
    assert command("cleanup-minio", volume)[0] == 0
    assert not file.exists()


def test_failures_stop_the_start_until_they_are_accepted(volume):
    write(volume / "tmp/a/b", b"damaged")
    with pytest.raises(StartupError, match=r"report.jsonl\ntmp/a/b"):
        start(volume)
    with pytest.raises(StartupError, match="OBJSTORE_IMPORT_MINIO=true"):
        start(volume, import_minio="false")
    (volume / "empty").rmdir()
    assert "1 failure" in start(volume, import_minio_accept_failures="true")
    assert inspect_store([volume / STORE_NAME])[1] == {"tmp"}
    assert "INCOMPLETE" in start(volume, import_minio="false")
    assert "1 failure" in refusal(volume)


def test_an_attempt_resumes_with_its_journal_and_starts_over_without_it(volume):
    def fail():
        with pytest.raises(StartupError, match="1 failure"):
            start(volume)
        report = (volume / STORE_NAME / "minio-import/report.jsonl").read_text()
        return json.loads(report.splitlines()[-1])["versions_copied"]

    (volume / "tmp/link").symlink_to("a")
    assert [fail(), fail()] == [1, 0]
    shutil.rmtree(volume / STORE_NAME / "minio-import")
    assert fail() == 1


def test_an_interrupted_discard_continues_only_if_every_directory_was_marked(tmp_path):
    one, two, emptied = directories = [tmp_path / name for name in "abc"]
    emptied.mkdir()
    for marked, left in (([one], 4), ([one, two], 0)):
        for path in (
            one / "shards/x",
            two / "shards/x",
            *(d / "objstore-discarded" for d in marked),
        ):
            write(path)
        finish_discarding(directories)
        assert len([*tmp_path.glob("*/**/*")]) == left


def test_missing_drives_cannot_be_accepted_as_a_failure(tmp_path):
    drive = ConstructedSet(tmp_path, 2, 2).drives[0]
    with pytest.raises(StartupError, match="fewer than half"):
        start(drive, import_minio_accept_failures="true")
    assert not (drive / STORE_NAME).exists()


def test_a_volume_without_the_system_directory_is_not_taken_for_ordinary_files(tmp_path):
    write(tmp_path / "bucket/a/b/xl.meta")
    assert "objstore-node import" in str(check(settings_of(tmp_path)))


@pytest.mark.system
def test_a_store_that_fills_up_cannot_be_accepted_as_a_failure(volume, monkeypatch):
    monkeypatch.setattr("objstore.minio_takeover.importing.require_space", lambda *_: None)
    (volume / "empty").rmdir()
    reserve = str(shutil.disk_usage(volume).total)
    with pytest.raises(StartupError, match=r"did not finish: .*507"):
        start(volume, import_minio_accept_failures="true", reserve_bytes=reserve)
    assert "INCOMPLETE" not in start(volume, import_minio_accept_failures="true")


def test_nothing_is_written_without_enough_space(volume):
    os.truncate(volume / "tmp/a/b", shutil.disk_usage(volume).total)
    with pytest.raises(StartupError, match="not enough free space"):
        start(volume)
    assert not (volume / STORE_NAME).exists()


@pytest.mark.parametrize(("size", "factor"), [(16_000, 3), (400_000, 3), (10_000_000, 2)])
def test_the_estimate_includes_redundancy(size, factor, tmp_path):
    needed = sum(needed_bytes(settings_of(tmp_path / "d{1...4}"), [size]))
    assert needed == pytest.approx(size * factor, rel=0.05)


def test_only_a_new_standalone_store_goes_beside_minio(volume, tmp_path):
    blank, store = tmp_path / "blank", tmp_path / "store"
    write(store / "objstore-drive.json")
    assert settings_of(blank).storage.dirs == (blank,)
    assert settings_of(store, volume).storage.dirs == (store, volume)
    assert "import DIR" in str(check(settings_of(volume, join="127.0.0.1:1")))
    (volume / STORE_NAME).mkdir()
    nested = volume / STORE_NAME, blank / STORE_NAME
    assert store_directories([volume, blank]) == store_directories(nested) == nested
