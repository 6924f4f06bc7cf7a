"""The assembled server against a reference model, with all data protection features mixed. See DESIGN.md."""

from __future__ import annotations

import os

import pytest

from tests.model.campaign import Variant, open_campaign
from tests.model.client import ROOT
from tests.model.entry_points import delete_object, multipart, put_object
from tests.model.rules.backups import Backups
from tests.model.rules.catalog_drives import CatalogDrives
from tests.model.rules.compression import Compression
from tests.model.rules.console import Console
from tests.model.rules.damage import Damage
from tests.model.rules.encryption import Encryption
from tests.model.rules.healing import Healing, has_choice_of_code
from tests.model.rules.lifecycle import Lifecycle
from tests.model.rules.limits import Limits
from tests.model.rules.locks import Locks
from tests.model.rules.merge import Merge
from tests.model.rules.objects import Objects
from tests.model.rules.policies import Policies
from tests.model.rules.rate_limits import RateLimits
from tests.model.rules.rename import Rename
from tests.model.rules.replication import Replication
from tests.model.rules.restarts import Restarts
from tests.model.rules.restore import Restore
from tests.model.rules.setup_files import SetupFiles
from tests.model.rules.snapshots import Snapshots
from tests.model.rules.warehouses import Warehouses
from tests.model.store import INLINE_BYTES, SHAPES
from tests.tiers import extended, scaled

pytestmark = [pytest.mark.system(long=True), pytest.mark.timeout(0)]

REQUESTS = [
    Snapshots,
    Restore,
    Merge,
    Lifecycle,
    Limits,
    RateLimits,
    Compression,
    Rename,
    Policies,
    Encryption,
    Locks,
    Objects,
]
"""Subjects whose rules take milliseconds."""
OPERATIONS = [CatalogDrives, Damage, Backups, Restarts]
"""Subjects whose rules stop the store or read all of it."""
VARIANTS = [*SHAPES, *(f"{shape}-serve" for shape in SHAPES)]
"""A shape alone has the defaults of `server`."""


def all_variants(*, in_ci):
    return pytest.mark.parametrize(
        "variant", [name if name in in_ci else extended(name) for name in VARIANTS]
    )


@pytest.fixture
def shape(variant):
    return variant.partition("-")[0]


@pytest.fixture
def campaign(variant, shape, request):
    etcd_url = request.getfixturevalue("etcd").url if SHAPES[shape].nodes > 1 else ""
    with open_campaign(Variant(*variant.split("-")), etcd_url) as campaign:
        yield campaign
    print(f"\n{request.node.name}: {campaign.report()}")  # noqa: T201 - the evidence of a long run


def chosen(subjects):
    omitted = os.environ.get("OBJSTORE_MODEL_OMIT", "").lower().split(",")
    return [subject for subject in subjects if subject.__name__.lower() not in omitted]


def run(campaign, subjects, sequences):
    sequences = int(os.environ.get("OBJSTORE_MODEL_SEQUENCES", sequences))
    campaign.run(chosen(subjects), sequences, int(os.environ.get("OBJSTORE_SEED", "0")))


@all_variants(in_ci=("one", "one-serve"))
def test_requests(campaign, shape):
    on_one = scaled(50 if campaign.command == "server" else 16, 100)
    run(campaign, REQUESTS, {"one": on_one, "four": 16, "cluster": 4, "coded": 4}[shape])
    if campaign.sequences >= 50:  # A rule that is never chosen would find nothing.
        assert campaign.unused_rules(chosen(REQUESTS)) == set()


@pytest.mark.parametrize("variant", ["one", extended("cluster")])
def test_setup_files(campaign):
    run(campaign, [SetupFiles, *REQUESTS], scaled(12, 50))
    unused = campaign.unused_rules([SetupFiles])
    assert not unused & {"apply_edited_export", "start_with_truncated_file"}


@pytest.mark.parametrize("variant", ["one", extended("one-serve"), extended("cluster")])
def test_console_statements(campaign):
    run(campaign, [Console, *REQUESTS], scaled(12, 50))
    assert not campaign.unused_rules([Console]) & {"show_space", "use_key_of_one_bucket"}


@pytest.mark.parametrize("variant", ["one", "one-serve"])
def test_store_has_the_defaults_of_its_command(campaign):
    """Otherwise both variants could test the same settings, and pass."""
    machine, is_server = Objects(campaign), campaign.command == "server"
    root, bucket = machine.root, machine.bucket.name
    assert put_object(root, bucket, "/key", {}, b"").ok
    assert root.s3("GET", f"/{bucket}/key").ok == is_server
    assert root.s3("DELETE", f"/{bucket}/key", versionId="").ok == is_server
    assert put_object(root, bucket, "key", {"x-amz-acl": "public-read"}, b"").ok == is_server


def maintain_what_only_a_snapshot_keeps(campaign):
    """A fixed sequence, because the few random ones of a CI run seldom have these steps in this order."""
    machine = type("Server", (Healing, Damage, Objects), {})(campaign)
    uploads = {"kept/a": put_object, "kept/b": multipart, "kept/c": put_object}
    for key, entry in uploads.items():
        machine.put(ROOT, entry, key, 100 if key == "kept/c" else 3 * INLINE_BYTES, "", "STANDARD")
    machine.take_snapshot(ROOT)
    for key in uploads:
        machine.delete(ROOT, delete_object, key)
    machine.damage_kept_shard()
    if len(machine.store.directories) > 1:
        machine.replace_drive(0)
    machine.back_up_and_restore(0)
    machine.back_up_and_restore(0, is_one_copy=True, directories=3)
    machine.restore_snapshot(ROOT, 0, "")
    assert [version.key for version in machine.bucket.visible()] == [*uploads]
    machine.damage_shared_data("docs/a", ["logs/a"], True, True, False)


def heal_shared_data(campaign):
    """Another fixed sequence: copies, a deleted original and a snapshot, on a store that grows and loses a drive."""
    machine = type("Server", (Healing, Damage), {})(campaign)
    for key in ("kept/a", "kept/b"):
        machine.put(ROOT, put_object, key, 3 * INLINE_BYTES, "", "STANDARD")
    machine.copy_to_all_keys(0)
    machine.copy(ROOT, 4, "kept/c", "STANDARD", keeps_encryption=True)
    machine.delete(ROOT, delete_object, "kept/a")
    machine.take_snapshot(ROOT)
    machine.delete(ROOT, delete_object, "docs/a")
    if has_choice_of_code(machine):
        for goal in ("two-nodes", "node", "node+drive"):
            machine.choose_code(goal)
    if machine.store.shape.directories > 3:
        machine.retire_drive(0)
    machine.back_up_and_restore(0, directories=2)
    machine.add_drive()
    machine.replace_drive(1)
    machine.move_damage_during_scrub("logs/a", "docs/a")


def use_catalog_drives(campaign):
    """A fixed sequence: catalog drives are adopted and given up. In between, a drive of each role is emptied."""
    machine = type("Server", (CatalogDrives, Damage), {})(campaign)
    machine.put(ROOT, put_object, "kept/a", 3 * INLINE_BYTES, "", "STANDARD")
    machine.adopt_catalog_drives(3)
    machine.put(ROOT, put_object, "kept/b", 100, "", "STANDARD")
    machine.take_snapshot(ROOT)
    machine.empty_catalog_drive(0)
    machine.delete(ROOT, delete_object, "kept/b")
    machine.replace_drive(1)
    machine.give_up_catalog_drives()


@all_variants(in_ci=("one", "four", "cluster", "one-serve"))
def test_requests_and_operations(campaign, shape):
    maintain_what_only_a_snapshot_keeps(campaign)
    run(
        campaign,
        OPERATIONS + REQUESTS,
        {"one": scaled(3, 10), "four": scaled(2, 4), "cluster": 2, "coded": 2}[shape],
    )
    heal_shared_data(campaign)
    if shape != "one":
        use_catalog_drives(campaign)


@pytest.mark.parametrize("variant", ["one", "one-serve"])
def test_warehouses(campaign):
    """It runs without lifecycle rules and restores of a prefix, which a warehouse rejects."""
    run(campaign, [Warehouses, Rename, Locks, Objects], 5)


@all_variants(in_ci=("one", "one-serve"))
def test_replication(campaign, shape):
    """It runs apart from the other subjects, because each sequence waits for its replicas."""
    run(campaign, [Replication, Rename], {"one": 4, "four": 1, "cluster": 1, "coded": 1}[shape])
