"""The upgrade and the rollback of `docs/releases.md`, as printed, between the last release and the candidate."""

from __future__ import annotations

import json
import shlex

import pytest

from objstore import __version__
from tests.compatibility.released import CANDIDATE
from tests.compatibility.test_rolling_upgrade import LAST_OTHER_VERSION, VERSIONS, body_of
from tests.kit import manual
from tests.kit.machines.backup_steps import back_up, restore_into
from tests.kit.machines.mixed_cluster import MixedCluster, extract_release
from tests.needs import require

pytestmark = pytest.mark.system
BUCKET = "photos"


def steps_of(heading):
    blocks = manual.blocks(manual.sections("releases.md")[heading], "console")
    return [step for block in blocks for step in manual.steps(block)]


class Server:
    """A standalone server with four drives, and the settings file that the guide's commands name."""

    def __init__(self, store):
        self.store, self.keys = store, []
        config = store.folder / "objstore.toml"
        config.write_text(
            f"dirs = {json.dumps([str(path) for path in store.directories(0)])}\n"
            f'address = "{store.url(0).removeprefix("http://")}"\n'
            f'console_address = "{store.console_url(0).removeprefix("http://")}"\n'
        )
        self.paths = {
            "/etc/objstore/objstore.toml": str(config),
            "/mnt/backup/objstore": str(store.folder / "backup"),
        }

    def run(self, code, command, exit_code=0):
        words = [self.paths.get(word, word) for word in shlex.split(command)[1:]]
        done = self.store.run(code, *words)
        assert done.returncode == exit_code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def follow(self, code, *steps, exit_code=0):
        for step in steps:
            step.verify(self.run(code, step.command, exit_code))

    def admin(self, code, command):
        return self.run(code, f"objstore-node {command} --config /etc/objstore/objstore.toml")

    def write_and_read(self, stage):
        """Write an inline object and one with shards, and read those of all stages so far."""
        s3 = self.store.client(0, attempts=5)
        for kind in ("inline", "extent"):
            self.keys.append(key := f"{stage}/{kind}")
            s3.put_object(Bucket=BUCKET, Key=key, Body=body_of(key))
        for key in self.keys:
            assert s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() == body_of(key)


def test_guide_names_this_release_and_the_one_before_it():
    *_, version, _ = steps_of("Upgrade a standalone server")
    old_version, _ = steps_of("Roll back")
    assert version.output[0].split() == ["objstore", __version__]
    assert old_version.output[0].split() == ["objstore", VERSIONS[LAST_OTHER_VERSION]]


@pytest.mark.parametrize("commit", [LAST_OTHER_VERSION])
def test_standalone_server_is_upgraded_and_rolled_back_until_its_level_rises(commit, tmp_path):
    require("release")
    release = extract_release(tmp_path / "release", commit)
    old_status, backup, *checks = steps_of("Upgrade a standalone server")
    with MixedCluster(tmp_path / "store", nodes=1, drives=4) as store:
        server = Server(store)
        store.start_all(release)
        server.admin(release, f"bucket add {BUCKET}")
        server.write_and_read("before")
        server.follow(release, old_status, backup)

        store.restart(0, CANDIDATE)
        server.follow(CANDIDATE, *checks)
        server.write_and_read("upgraded")
        # Scripts on other machines still have the old command.
        for command in ("status", "bucket list", "user add app", "user list", "job list"):
            server.admin(release, command)
        new_backup = back_up(store, store.folder / "backup")

        store.restart(0, release)
        server.follow(release, *steps_of("Roll back"), backup)
        server.write_and_read("rolled-back")
        assert "app" in server.admin(release, "user list")

        store.restart(0, CANDIDATE)
        # A serial needs a feature level that the release lacks.
        (setup := tmp_path / "setup.toml").write_text(f"serial = 1\n[buckets.{BUCKET}]\n")
        assert "no longer roll back" in server.admin(CANDIDATE, f"apply {setup}")
        store.stop(0)
        server.follow(release, *steps_of("If the old release refuses to start"), exit_code=2)
        store.start_all(CANDIDATE)
        server.write_and_read("refused")

    with MixedCluster(tmp_path / "restored", nodes=1, drives=4) as restored:
        restore_into(restored, new_backup, code=release)
        restored.start_all(release)
        server = Server(restored)
        server.keys = ["before/extent", "upgraded/inline", "upgraded/extent"]
        server.write_and_read("restored")
