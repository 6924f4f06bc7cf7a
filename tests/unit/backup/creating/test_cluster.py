"""The cluster backup against in-process peer listeners, with changes and faults at chosen moments."""

from __future__ import annotations

import asyncio
import errno
import os
import random
import shutil
from contextlib import ExitStack, closing

import boto3
import pytest
from click.testing import CliRunner

from objstore.backup.catalog.chunks import unpack_rows
from objstore.backup.catalog.merged_copy import CatalogCopy
from objstore.backup.creating import one_copy, remote_cluster
from objstore.backup.creating.cluster import create_cluster_backup
from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.manifest import backups_in
from objstore.backup.restoring.restore import restore_backup
from objstore.backup.shards import block_layout, blocks
from objstore.cli.backup import backup
from objstore.cli.cluster.discovery import find_cluster
from objstore.cli.restore import restore
from objstore.integrity.store_check import check_store
from objstore.integrity.store_reader import read_layout
from objstore.metadata.cluster_catalog import backup_export as export
from objstore.metadata.cluster_catalog import write_hold
from objstore.metadata.partitioning import partitions_of
from objstore.model.errors import NotLeader
from objstore.model.startup import StartupError
from objstore.storage.layout import read_identity
from tests.kit.catalogues.tiny_stores import PARTITIONS, TinyServer
from tests.kit.fakes.cluster_front import ClusterFront
from tests.samples.write_stores import LARGE, contents_of, fill, go_on_with_upload

pytestmark = pytest.mark.usefixtures("tiny_layout")

BUCKET = "data"
ALL_PARTITIONS = range(PARTITIONS)


class Scene:
    """A store behind a `ClusterFront`, and a folder for its backups."""

    def __init__(self, stack, folder, count):
        self.directories = [folder / f"drive-{number}" for number in range(count)]
        self.to, self.restored = folder / "backups", folder / "restored"
        self._stack = stack
        server = stack.enter_context(TinyServer(self.directories, buckets=[BUCKET]))
        self.client = boto3.client("s3", **server.client_arguments())
        self.front = stack.enter_context(ClusterFront(self.directories, folder / "cluster.key"))

    def put(self, key, body=LARGE):
        self.client.put_object(Bucket=BUCKET, Key=key, Body=body)

    def shard_files(self):
        return [path for drive in self.directories for path in drive.glob("shards/*/*")]

    def back_up(self, **options):
        return create_cluster_backup(
            find_cluster(self.front.given, {}, None), Request(self.to, **options)
        )

    def back_up_drives(self, *, is_one_copy=True, **options):
        return create_backup(self.directories, Request(self.to, **options), is_one_copy=is_one_copy)

    def serve(self, made):
        """Restore a backup and return a client of it."""
        assert restore_backup(made.folder, [self.restored]).unreadable == []
        server = self._stack.enter_context(TinyServer([self.restored]))
        assert b'objstore_jobs_paused{kind="lifecycle"} 1' in server.get("/_/metrics")[1]
        return boto3.client("s3", **server.client_arguments())


@pytest.fixture
def scene(request, tmp_path, monkeypatch):
    monkeypatch.setattr(one_copy, "PAUSE_S", 0)
    monkeypatch.setattr(remote_cluster, "RETRY_S", 0.01)
    with ExitStack() as stack:
        scene = Scene(stack, tmp_path, getattr(request, "param", 2))
        # Reading the empty partitions would take most of the time.
        (bucket_id,) = read_layout(scene.directories).buckets
        monkeypatch.setattr(one_copy, "ALL_PARTITIONS", partitions_of(bucket_id, 1))
        yield scene


def run(command, *words):
    """Run a command as its group does: click keeps the help option of the first run."""
    settings = {"standalone_mode": False, "help_option_names": ["-h", "--help"]}
    return CliRunner().invoke(command, list(map(str, words)), **settings)


def once(action):
    """Return a hook that runs an action at its first call."""
    actions = [action]
    return lambda *_: actions and actions.pop()()


@pytest.mark.parametrize("scene", [4], indirect=True)
def test_erasure_coded_data_is_restored_as_one_copy_while_a_node_is_down(scene, monkeypatch):
    monkeypatch.setattr(one_copy, "ALL_PARTITIONS", ALL_PARTITIONS)
    monkeypatch.setattr(export, "PAGE_BYTES", 100)
    monkeypatch.setattr(block_layout, "BLOCK_BYTES", 3 * 2**18)
    fill(scene.client)
    scene.front.stop(3)
    shown = []
    made = scene.back_up(progress=lambda *numbers: shown.append(numbers[:2]))
    assert made.manifest.is_complete
    assert shown[-1] == (made.manifest.shards, made.manifest.shards)
    client = scene.serve(made)
    assert contents_of(client) == contents_of(scene.client)
    go_on_with_upload(client)
    assert check_store([scene.restored]).is_whole
    assert read_identity(scene.restored).cluster_id != made.manifest.store
    for name in ("store-key", "root-keys.toml"):
        assert (made.folder / "1" / name).read_text() == (scene.directories[0] / name).read_text()


def test_the_next_backup_links_unchanged_data(scene):
    scene.put("old")
    (old,) = scene.back_up().folder.glob("1/shards/*/*")
    inode = old.stat().st_ino
    scene.put("new")
    second = scene.back_up(keep=1)
    assert [path for path, _ in backups_in(scene.to)] == [second.folder]
    inodes = [path.stat().st_ino for path in second.folder.glob("1/shards/*/*")]
    assert (len(inodes), inode in inodes) == (2, True)


def test_objects_with_long_metadata_are_restored(scene):
    bodies, metadata = {"inline": b"inline", "large": LARGE}, {"note": "long" * 400}
    for key, body in bodies.items():
        scene.client.put_object(Bucket=BUCKET, Key=key, Body=body, Metadata=metadata)
    client = scene.serve(scene.back_up())
    for key, body in bodies.items():
        found = client.get_object(Bucket=BUCKET, Key=key)
        assert (found["Body"].read(), found["Metadata"]) == (body, metadata)


def test_a_damaged_block_of_the_previous_backup_is_read_again(scene):
    scene.put("key")
    (old,) = scene.back_up().folder.glob("1/shards/*/*")
    old.write_bytes(old.read_bytes()[:-1])
    made = scene.back_up(keep=1)
    assert scene.serve(made).get_object(Bucket=BUCKET, Key="key")["Body"].read() == LARGE


def test_data_that_is_overwritten_and_purged_after_the_export_is_replaced(scene):
    """The first block of the old data survives and is saved, but must not stay in the backup."""
    scene.put("key", bytes(13 * 2**20))

    def overwrite():
        old = [path for path in scene.shard_files() if path.name.split("-")[2] == "1"]
        scene.put("key", LARGE[::-1])
        for path in old:
            path.unlink(missing_ok=True)
            for trashed in path.parents[2].glob(f"trash/dated/*/{path.name}"):
                trashed.unlink(missing_ok=True)

    scene.front.before_read = once(overwrite)
    made = scene.back_up()
    assert made.manifest.is_complete
    assert made.manifest.shards == len(list(made.folder.glob("1/*/*/*"))) == 1
    assert scene.serve(made).get_object(Bucket=BUCKET, Key="key")["Body"].read() == LARGE[::-1]


def test_buckets_that_come_and_go_during_the_backup_are_whole_or_absent(scene, monkeypatch):
    monkeypatch.setattr(one_copy, "ALL_PARTITIONS", ALL_PARTITIONS)
    scene.client.create_bucket(Bucket="deleted")
    scene.client.put_object(Bucket="deleted", Key="key", Body=b"inline")
    scene.put("key")

    def change():
        scene.client.delete_object(Bucket="deleted", Key="key")
        scene.client.delete_bucket(Bucket="deleted")
        scene.client.create_bucket(Bucket="created")

    read_catalog = remote_cluster.RemoteCluster.read_catalog

    async def change_after_the_cut(*arguments):
        reading = await read_catalog(*arguments)
        await asyncio.to_thread(change)
        return reading

    monkeypatch.setattr(remote_cluster.RemoteCluster, "read_catalog", change_after_the_cut)
    assert contents_of(scene.serve(scene.back_up())) == {BUCKET: contents_of(scene.client)[BUCKET]}


def test_lost_data_is_reported_with_exit_code_1(scene, monkeypatch):
    monkeypatch.setattr("objstore.observability.logs.configure_logs", lambda _settings: None)
    scene.put("lost")
    for path in scene.shard_files():
        path.unlink()
    scene.put("intact")
    options = [f"--{name.replace('_', '-')}={text}" for name, text in scene.front.given.items()]
    result = run(backup, "--to", scene.to, *options)
    assert result.return_value == 1
    assert ("data/lost" in result.stderr, "data/intact" in result.stderr) == (True, False)
    ((folder, _),) = backups_in(scene.to)
    result = run(restore, folder, "--to", scene.restored)
    assert (result.return_value, "new cluster secret" in result.stdout) == (1, True)


def test_a_partition_without_a_leader_is_awaited_and_then_named(scene, monkeypatch):
    def no_leader(_partition=None):
        raise NotLeader("too few replicas")

    scene.front.before_export = once(no_leader)
    first = scene.back_up()
    assert first.manifest.is_complete
    monkeypatch.setattr(remote_cluster, "ATTEMPTS", 2)
    scene.front.before_export = no_leader
    with pytest.raises(StartupError, match=r"(?s)partition \d+ .*too few replicas"):
        scene.back_up(keep=1)
    assert list(scene.to.iterdir()) == [first.folder]


def test_nodes_of_an_older_release_are_read_one_partition_at_a_time(scene, tmp_path, monkeypatch):
    monkeypatch.setattr("objstore.observability.logs.configure_logs", lambda _settings: None)
    scene.put("key")
    with ClusterFront(scene.directories, tmp_path / "old.key", is_old=True) as front:
        options = [f"--{name.replace('_', '-')}={text}" for name, text in front.given.items()]
        result = run(backup, "--to", scene.to, *options)
    assert (result.return_value, "at different moments" in result.stdout) == (0, True)
    ((_, manifest),) = backups_in(scene.to)
    assert (manifest.is_one_moment, manifest.shards) == (False, 1)


def test_a_backup_whose_cuts_all_expire_is_made_and_says_so(scene, monkeypatch):
    monkeypatch.setattr(write_hold, "HOLD_S", 0)
    monkeypatch.setattr(remote_cluster, "CUTS_MAX", 2)
    scene.put("key")
    made = scene.back_up()
    assert (made.manifest.is_one_moment, made.manifest.shards) == (False, 1)
    assert "read at different times" in made.warnings[0]


@pytest.mark.system
@pytest.mark.parametrize("count", [pytest.param(2, marks=pytest.mark.extended), 4])
def test_a_backup_is_restored_onto_several_drives_with_their_redundancy(scene, tmp_path, count):
    bodies = {str(number): LARGE[number:200_000] for number in range(60)}
    for key, body in bodies.items():
        scene.put(key, body)
    scene.put("inline", b"inline")
    scene.client.copy_object(Bucket=BUCKET, Key="copy", CopySource=f"{BUCKET}/0")
    made, places = scene.back_up(), [tmp_path / f"new-{number}" for number in range(count)]
    result = run(restore, made.folder, *(f"--to={place}" for place in places))
    text = (
        "survives the loss of any 1 of its 4"
        if count == 4
        else "the catalog has no replica to spare"
    )
    assert (result.return_value, text in result.stdout) == (0, True), result.output
    assert check_store(places).is_whole
    bodies |= {"inline": b"inline", "copy": bodies["0"]}
    shutil.rmtree(places[-1])
    with TinyServer(places[:-1]) as server:
        client = server.client()
        for key, body in bodies.items():
            assert client.get_object(Bucket=BUCKET, Key=key)["Body"].read() == body


def test_damage_to_the_saved_rows_is_reported_wherever_it_is(scene, tmp_path):
    for number in range(20):
        scene.put(str(number), b"inline" * 50)
    folder, rng = scene.back_up().folder, random.Random(1)
    files = {path: path.read_bytes() for path in sorted(folder.glob("1/catalog/*"))}
    for turn in range(60):
        for path, content in files.items():
            path.write_bytes(content)
        path = rng.choices(list(files), weights=list(map(len, files.values())))[0]
        content = bytearray(files[path])
        content[rng.randrange(rng.choice([min(60, len(content)), len(content)]))] ^= rng.randrange(
            1, 256
        )
        path.write_bytes(content)
        with closing(CatalogCopy(tmp_path / f"{turn}.sqlite")) as catalog:
            assert unpack_rows(folder / "1", catalog)
    result = run(restore, folder, "--to", scene.restored)
    assert (result.return_value, "catalog in the backup is damaged" in result.stderr) == (1, True)


def test_saved_data_is_kept_if_the_cluster_fails_later(scene, monkeypatch):
    def no_leader(_partition):
        raise NotLeader("too few replicas")

    def fail():
        scene.front.before_export = no_leader
        monkeypatch.setattr(remote_cluster, "ATTEMPTS", 2)

    scene.put("lost")
    for path in scene.shard_files():
        path.unlink()
    scene.put("intact")
    scene.front.before_read = fail
    made = scene.back_up()
    assert (made.manifest.shards, made.manifest.unreadable) == (1, ("data/lost",))
    assert "became unavailable" in made.warnings[0]


def test_without_etcd_the_backup_is_complete_only_if_all_mirrors_respond(scene):
    scene.front.is_etcd_down = True
    assert scene.back_up().manifest.is_complete
    scene.front.stop(1)
    (warning,) = scene.back_up().warnings
    assert "may be missing" in warning


def test_a_full_backup_disk_leaves_nothing(scene, monkeypatch):
    def write(*_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    scene.put("key")
    monkeypatch.setattr(blocks, "write_shard", write)
    with pytest.raises(StartupError, match="not enough free space"):
        scene.back_up()
    assert list(scene.to.iterdir()) == []


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ([], "no data directories and no cluster node"),
        (["dir", "--peer-address=a:1"], "omit the directories"),
    ],
)
def test_the_command_needs_either_directories_or_a_node(tmp_path, words, message):
    result = run(backup, "--to", tmp_path / "backups", *words)
    assert message in f"{result.stderr}{result.exception}"
    assert list(tmp_path.iterdir()) == []


def test_a_trial_restore_precedes_the_removal_and_spares_a_renamed_backup(scene, tmp_path):
    scene.put("key")
    named = scene.back_up().folder.rename(scene.to / "before-upgrade")
    old = scene.back_up().folder
    (scene.to / "latest").symlink_to(old)
    options = [f"--{name.replace('_', '-')}={value}" for name, value in scene.front.given.items()]
    done = run(backup, *options, "--to", scene.to, "--keep", 1, "--trial-restore", tmp_path)
    assert (done.return_value, "trial restore read" in done.stdout) == (0, True), done.output
    first, new = (path for path, _ in backups_in(scene.to))
    assert (first, new != old) == (named, True)
