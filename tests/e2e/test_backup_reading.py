"""How a backup reads shards: all drives at once, and on request only a rotating share of those that it links."""

from __future__ import annotations

import threading
from contextlib import ExitStack, contextmanager

import pytest
from click.testing import CliRunner

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.manifest import backups_in
from objstore.backup.restoring.restore import restore_backup
from objstore.backup.shards import copying as shards
from objstore.cli.backup import backup
from tests.kit.catalogues.tiny_stores import TinyServer
from tests.kit.fakes.cluster_front import ClusterFront

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("tiny_layout")]

BODY = b"large" * 30_000


def replace(path, content):
    path.unlink()  # The store keeps its intact file.
    path.write_bytes(content)


def test_all_drives_are_read_at_once(tmp_path, monkeypatch):
    directories = [tmp_path / name for name in "abc"]
    with TinyServer(directories, buckets=["data"]) as server:
        server.client().put_object(Bucket="data", Key="key", Body=BODY)
    together, verify = threading.Barrier(len(directories), timeout=60), shards.verify_file

    def verify_together(*arguments):
        together.wait()
        return verify(*arguments)

    monkeypatch.setattr(shards, "verify_file", verify_together)
    manifest = create_backup(directories, Request(tmp_path / "backups")).manifest
    assert (manifest.is_complete, manifest.shards) == (True, len(directories))


@contextmanager
def backed_up_store(tmp_path, monkeypatch, names, is_cluster):
    """Yield a client, and a function that makes a backup with `--verify-percent`."""
    monkeypatch.setattr("objstore.observability.logs.configure_logs", lambda _settings: None)
    directories, to = [tmp_path / name for name in names], tmp_path / "backups"
    with ExitStack() as stack:
        client = stack.enter_context(TinyServer(directories, buckets=["data"])).client()
        source = list(map(str, directories))
        if is_cluster:
            front = stack.enter_context(ClusterFront(directories, tmp_path / "key"))
            source = [f"--{name.replace('_', '-')}={text}" for name, text in front.given.items()]

        def back_up(percent):
            words = [*source, f"--to={to}", "--keep=1", f"--verify-percent={percent}"]
            settings = {"standalone_mode": False, "help_option_names": ["-h", "--help"]}
            done = CliRunner().invoke(backup, words, catch_exceptions=False, **settings)
            assert (done.return_value, done.stderr) == (0, "")
            ((folder, manifest),) = backups_in(to)
            return folder, manifest, done.stdout

        yield client, back_up


@pytest.mark.parametrize("is_cluster", [False, True])
def test_the_rotation_finds_all_damage_once_the_shares_add_up(tmp_path, monkeypatch, is_cluster):
    with backed_up_store(tmp_path, monkeypatch, "ab", is_cluster) as (client, back_up):
        for number in range(30):
            client.put_object(Bucket="data", Key=str(number), Body=BODY)
        folder, manifest, output = back_up(10)
        assert (manifest.unverified_shards, "Partly" in output) == (0, False)
        for path in folder.glob("*/shards/*/*"):
            replace(path, b"damaged".ljust(path.stat().st_size))
        client.put_object(Bucket="data", Key="new", Body=BODY)
        folder, manifest, output = back_up(30)
        damaged = [p for p in folder.glob("*/shards/*/*") if p.read_bytes()[:7] == b"damaged"]
        assert 0 < len(damaged) == manifest.unverified_shards < manifest.shards
        assert (manifest.verified_percent, "a rotating 30%" in output) == (30, True)
        folder, _, _ = back_up(70)
    restored = restore_backup(folder, [tmp_path / name for name in ("x" if is_cluster else "xy")])
    assert (restored.damaged, restored.unreadable) == ([], [])


@pytest.mark.parametrize(
    ("names", "is_cluster"), [pytest.param("abcd", False, marks=pytest.mark.extended), ("ab", True)]
)
def test_a_file_of_the_wrong_size_is_replaced_before_its_turn(
    tmp_path, monkeypatch, names, is_cluster
):
    with backed_up_store(tmp_path, monkeypatch, names, is_cluster) as (client, back_up):
        for number, size in enumerate([*range(1_500_000, 1_500_006), 17_000_001]):
            client.put_object(Bucket="data", Key=str(number), Body=bytes(size))
        back_up(1)
        monkeypatch.setattr("objstore.backup.shards.rotation.Rotation.is_due", lambda *_: False)
        folder, manifest, _ = back_up(1)
        assert manifest.unverified_shards == manifest.shards, "intact files are not read"
        paths = sorted(folder.glob("*/shards/*/*"))[:3]
        intact = {path.relative_to(folder): path.read_bytes() for path in paths}
        for path, change in zip(paths, (-paths[0].stat().st_size, -1, 1), strict=True):
            replace(path, bytes(path.stat().st_size + change))
        folder, manifest, _ = back_up(1)
    assert manifest.unverified_shards == manifest.shards - len(paths)
    assert all((folder / name).read_bytes() == content for name, content in intact.items())
