"""Restores of backups that have lost some of their copies."""

from __future__ import annotations

import os
import shutil

import pytest

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.cli.restore import restore
from objstore.testing import S3Server
from tests.e2e.test_backup_damage import LARGE, SMALL, into, make_store, run
from tests.kit.machines.files import remove
from tests.tiers import extended

pytestmark = pytest.mark.system

ROOT_KEYS = 'access_key = "root"\nsecret_key = "the-secret-key"\n'


@pytest.fixture(scope="module")
def backup_of(tmp_path_factory):
    """Return the backup of a store with this many directories."""
    made = {}

    def of(count):
        if count not in made:
            home = tmp_path_factory.mktemp("redundancy")
            directories = make_store([home / f"drive-{number}" for number in range(count)])
            for directory in directories:
                (directory / "root-keys.toml").write_text(ROOT_KEYS)
            made[count] = create_backup(directories, Request(home / "backups")).folder
        return made[count]

    return of


def zero(path):
    path.write_bytes(bytes(path.stat().st_size))


def rot(path):
    path.write_bytes(path.read_bytes().replace(b"-object", b"-objecu").replace(b"the-", b"thd-"))


def unreadable(path):
    """Unlike a mode, this also stops root."""
    remove(path)
    path.symlink_to(path.name)


@pytest.mark.parametrize(
    ("count", "damage", "patterns", "expected"),
    [
        (4, remove, ["[14]"], 1),
        (3, zero, ["[12]/control.sqlite", "[23]/catalog/*.pack", "[12]/root-keys.toml"], 1),
        (3, unreadable, ["1", "2/store-key", "2/shards/*/*"], 1),
        extended(2, remove, ["2"], 1),
        extended(3, remove, ["[12]"], 1),
        extended(3, remove, ["1/control.sqlite", "2/catalog"], 0),
        extended(3, remove, ["[12]/catalog/map"], 1),
        extended(3, rot, ["[12]/catalog/*.pack", "1/root-keys.toml"], 1),
        extended(3, zero, ["1/control.sqlite", "1/catalog/map", "1/store-key"], 0),
        extended(4, remove, ["4"], 1),
        extended(4, remove, ["1", "2/catalog", "3/shards"], 1),
        extended(4, unreadable, ["[123]/control.sqlite", "[12]/catalog"], 1),
        extended(6, remove, ["1", "[234]/control.sqlite"], 1),
    ],
)
def test_one_intact_copy_is_enough(backup_of, tmp_path, count, damage, patterns, expected):
    folder = shutil.copytree(backup_of(count), tmp_path / "backup")
    for path in [path for pattern in patterns for path in folder.glob(pattern)]:
        damage(path)
    places = [tmp_path / f"restored-{number}" for number in range(count)]
    code, errors = run(restore, folder, *into(places))
    assert (code, bool(errors), "data/" in errors) == (expected, True, False), errors
    assert {path.read_text() for path in tmp_path.glob("restored-*/root-keys.toml")} == {ROOT_KEYS}
    with S3Server(places, syncs=False) as server:
        client = server.client()
        for key, body in (("small", SMALL), ("large", LARGE)):
            assert client.get_object(Bucket="data", Key=key)["Body"].read() == body
        client.put_object(Bucket="data", Key="new", Body=os.urandom(200_000))
