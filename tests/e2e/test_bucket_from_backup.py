"""The procedure that brings one bucket from a backup into the running store: `restore --bucket`, `serve` and `import`."""

from __future__ import annotations

import shutil
from datetime import UTC, datetime
from functools import partial

import pytest
from botocore.exceptions import ClientError

from objstore.model.merge import Provenance
from objstore.operating_system.clock import SystemClock
from objstore.s3.objects.merge import merge_headers
from tests.kit.clients.importing import bucket_state, put_parts
from tests.kit.contents import noise
from tests.kit.machines.backup_steps import FORMS, back_up, restore_into, tiny_store
from tests.kit.machines.fork_server import run_program
from tests.kit.machines.mixed_cluster import CURRENT, ROOT_KEYS, node_environment
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.samples.write_stores import CUSTOMER_KEY, PART

pytestmark = pytest.mark.system

BUCKET = {"Bucket": "photos"}
LARGE = noise(200_000)
UNTIL = datetime(2100, 1, 1, tzinfo=UTC)
KMS = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "invoices"}


class Procedure:
    """A running store with the bucket `photos`, and a temporary store that always has the same address."""

    def __init__(self, live, temporary):
        self.live, self.temporary, self.s3 = live, temporary, live.client(0)
        self.backup = None

    def back_up(self, form="one-copy"):
        """Later writes get a later second, which is all that a listing shows of their dates."""
        second = SystemClock().now() // 1000
        self.backup = back_up(self.live, self.live.folder / "backups", *FORMS[form])
        wait_until(lambda: SystemClock().now() // 1000 > second)

    def serve_backup(self, *options):
        self.temporary.kill(*self.temporary.processes)
        shutil.rmtree(self.temporary.folder)
        restore_into(self.temporary, self.backup, "--bucket=photos", *options)
        self.temporary.start_all()

    def copy(self, *options, code=0, to=""):
        """Run the import, and return its output."""
        environment = node_environment(CURRENT) | {
            "SOURCE_ACCESS_KEY": ROOT_KEYS[0],
            "SOURCE_SECRET_KEY": ROOT_KEYS[1],
            "XDG_STATE_HOME": str(self.live.folder / "state"),
        }
        words = ["import", f"{self.temporary.url(0)}/photos", f"--to={self.live.url(0)}{to}"]
        done = run_program([*words, "--no-delete", *options], environment)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def command(self, *words):
        done = self.live.run(CURRENT, *words, "--url", self.live.url(0))
        assert done.returncode == 0, done.stderr

    def state(self):
        return bucket_state(self.s3, "photos")

    def put(self, key, body=LARGE, **more):
        return self.s3.put_object(**BUCKET, Key=key, Body=body, **more).get("VersionId", "null")

    def read(self, key):
        return self.s3.get_object(**BUCKET, Key=key)["Body"].read()

    def erase(self, *versions):
        """Permanently delete versions, each given as a key and an ID."""
        for key, version in versions:
            self.s3.delete_object(**BUCKET, Key=key, VersionId=version)

    def enable_versioning(self):
        self.s3.put_bucket_versioning(**BUCKET, VersioningConfiguration={"Status": "Enabled"})

    def encrypt_by_default(self, **rule):
        rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": rule}]}
        self.s3.put_bucket_encryption(**BUCKET, ServerSideEncryptionConfiguration=rules)

    def encryption_of(self, key):
        found = self.s3.head_object(**BUCKET, Key=key)
        return found.get("ServerSideEncryption"), found.get("SSEKMSKeyId", "").rpartition("/")[2]


@pytest.fixture
def steps():
    with (
        quick_directory() as folder,
        tiny_store(folder / "live", 3) as live,
        tiny_store(folder / "temporary", 1) as temporary,
    ):
        live.start_all()
        live.client(0).create_bucket(**BUCKET)
        yield Procedure(live, temporary)


def add_headers(headers, request, **_):
    for name, value in headers.items():
        request.headers[name] = value


def write_history(steps):
    steps.put("2025/a", b"before versioning")
    steps.enable_versioning()
    for key in ("2025/a", "2026/b", "2026/deleted"):
        steps.put(key, key.encode(), Tagging="year=any", Metadata={"camera": "F3"})
        steps.put(key)
    steps.s3.delete_object(**BUCKET, Key="2026/deleted")


@pytest.mark.parametrize("form", FORMS)
def test_a_deleted_bucket_returns_with_its_versions_and_configurations(steps, form):
    s3, tags = steps.s3, [{"Key": "team", "Value": "storage"}]
    write_history(steps)
    put_parts(s3, "photos", "parts", [PART, b"the end"])
    s3.put_bucket_tagging(**BUCKET, Tagging={"TagSet": tags})
    s3.create_bucket(Bucket="other")
    s3.put_object(Bucket="other", Key="key", Body=LARGE)
    before = steps.state()
    steps.back_up(form)
    steps.erase(*before)
    s3.delete_bucket(**BUCKET)

    steps.serve_backup()
    served = steps.temporary.client(0).list_buckets()["Buckets"]
    assert [bucket["Name"] for bucket in served] == ["photos"]
    steps.copy()
    assert steps.state() == before
    assert s3.get_bucket_versioning(**BUCKET)["Status"] == "Enabled"
    assert s3.get_bucket_tagging(**BUCKET)["TagSet"] == tags


def test_permanently_deleted_versions_of_a_prefix_return_to_their_place_in_the_history(steps):
    write_history(steps)
    before = steps.state()
    steps.back_up()
    steps.erase(*before)
    added = "2026/added", steps.put("2026/added")
    steps.serve_backup("--prefix=2026/")
    steps.copy()
    after = steps.state()
    assert after.pop(added)["is_latest"]
    assert after == {name: found for name, found in before.items() if name[0].startswith("2026/")}


def test_the_newest_versions_return_above_an_older_one_from_the_same_second(steps):
    steps.enable_versioning()
    ids, second_ms = [letter * 32 for letter in "abc"], 1_700_000_000_000
    for number, version in enumerate(ids):
        headers = merge_headers(Provenance(version, second_ms + 500 + number))
        s3 = steps.live.client(0)
        s3.meta.events.register("before-sign", partial(add_headers, headers))
        s3.put_object(**BUCKET, Key="key", Body=version.encode())
    before = steps.state()
    steps.back_up()
    steps.erase(*(("key", version) for version in ids[1:]))
    steps.serve_backup()
    steps.copy()
    assert steps.state() == before
    listed = steps.s3.list_object_versions(**BUCKET)["Versions"]
    assert [version["VersionId"] for version in listed] == ids[::-1]
    steps.copy("--verify")


@pytest.mark.parametrize("options", [(), ("--overwrite",)], ids=["plain", "overwrite"])
def test_newer_versions_and_delete_markers_stay_current(steps, options):
    """The restored versions keep their dates, so not even --overwrite puts them on top."""
    steps.enable_versioning()
    saved = [(key, steps.put(key)) for key in ("overwritten", "hidden", "only hidden")]
    before = steps.state()
    steps.back_up()
    steps.erase(*saved[:2])
    steps.put("overwritten", b"newer")
    markers = {key: steps.s3.delete_object(**BUCKET, Key=key)["VersionId"] for key, _ in saved[1:]}
    later = steps.state()
    steps.serve_backup()
    steps.copy(*options)
    assert steps.state() == later | {name: before[name] | {"is_latest": False} for name in saved}
    assert steps.read("overwritten") == b"newer"
    steps.erase(*markers.items())
    assert steps.read("hidden") == steps.read("only hidden") == LARGE


def test_an_unversioned_key_that_was_overwritten_needs_overwrite(steps):
    for key in ("overwritten", "deleted", "unchanged"):
        steps.put(key)
    steps.back_up()
    steps.put("overwritten", b"newer")
    steps.put("added", b"added")
    steps.s3.delete_object(**BUCKET, Key="deleted")
    steps.serve_backup()
    assert "--overwrite" in steps.copy(code=1)
    assert (steps.read("overwritten"), steps.read("deleted")) == (b"newer", LARGE)
    steps.copy("--overwrite")
    assert {steps.read(key) for key in ("overwritten", "deleted", "unchanged")} == {LARGE}
    assert steps.read("added") == b"added"


def test_another_bucket_takes_the_state_of_the_backup(steps):
    write_history(steps)
    before = steps.state()
    steps.back_up()
    steps.put("2025/a", b"newer")
    later = steps.state()
    steps.serve_backup()
    steps.copy(to="/photos-then")
    assert (bucket_state(steps.s3, "photos-then"), steps.state()) == (before, later)


def test_a_second_recovery_of_the_same_version_needs_a_new_journal(steps):
    """The default journal belongs to the two addresses, and remembers that the version was already imported."""
    steps.enable_versioning()
    version = "key", steps.put("key")
    before = steps.state()
    steps.back_up()
    steps.erase(version)
    steps.serve_backup()
    steps.copy()
    steps.erase(version)
    steps.serve_backup()
    assert "deleted at the destination" in steps.copy(code=1)
    assert steps.state() == {}
    steps.copy(f"--journal={steps.temporary.folder / 'import.db'}")
    assert steps.state() == before


def test_locks_return_with_their_versions_and_a_later_retention_holds(steps):
    s3 = steps.s3
    steps.enable_versioning()
    s3.put_object_lock_configuration(
        **BUCKET, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"}
    )
    retention = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": UNTIL}
    versions = {
        "retained": steps.put("retained", **retention),
        "held": steps.put("held", ObjectLockLegalHoldStatus="ON"),
        "free": steps.put("free"),
        "locked later": steps.put("locked later"),
    }
    places = {key: {**BUCKET, "Key": key, "VersionId": one} for key, one in versions.items()}
    steps.back_up()
    compliance = {"Mode": "COMPLIANCE", "RetainUntilDate": UNTIL}
    s3.put_object_retention(**places["locked later"], Retention=compliance)
    expected = steps.state()
    s3.put_object_legal_hold(**places["held"], LegalHold={"Status": "OFF"})
    for key in ("retained", "held", "free"):
        s3.delete_object(**places[key], BypassGovernanceRetention=True)
    default = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 30}}
    configuration = {"ObjectLockEnabled": "Enabled", "Rule": default}
    s3.put_object_lock_configuration(**BUCKET, ObjectLockConfiguration=configuration)

    steps.serve_backup()
    assert "its retention changed at the destination" in steps.copy(code=1)
    assert steps.state() == expected
    assert "protected by object lock" in steps.copy("--overwrite", code=1)
    assert steps.state() == expected
    assert s3.get_object_lock_configuration(**BUCKET)["ObjectLockConfiguration"] == configuration
    for key in ("retained", "held", "locked later"):
        with pytest.raises(ClientError, match="AccessDenied"):
            s3.delete_object(**places[key])


def test_the_quota_stops_the_import_and_a_second_run_completes_it(steps):
    for number in range(6):
        steps.put(f"key-{number}")
    before = steps.state()
    steps.back_up()
    steps.erase(*before)
    steps.command("bucket", "quota", "photos", f"--bytes={2 * len(LARGE)}")
    steps.serve_backup()
    assert "QuotaExceeded" in steps.copy(code=1)
    assert len(steps.state()) <= 2
    steps.command("bucket", "quota", "photos", "--remove")
    steps.copy()
    assert steps.state() == before


@pytest.mark.parametrize(
    ("default", "expected"),
    [
        ({}, (None, "")),
        ({"SSEAlgorithm": "AES256"}, ("AES256", "")),
        ({"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "other"}, ("aws:kms", "other")),
    ],
    ids=["none", "sse-s3", "sse-kms"],
)
def test_objects_keep_their_encryption_or_get_the_default(steps, default, expected):
    """Only a client with the key can copy an SSE-C object."""
    for name in ("invoices", "other"):
        steps.live.admin(0, "master-keys", "POST", {"name": name})
    modes = {"plain": {}, "sse-s3": {"ServerSideEncryption": "AES256"}, "sse-kms": KMS}
    for mode, options in modes.items():
        steps.put(f"{mode}/small", b"small", **options)
        steps.put(f"{mode}/large", **options)
        put_parts(steps.s3, "photos", f"{mode}/parts", [LARGE], **options)
    before = steps.state()
    steps.put("sse-c", **CUSTOMER_KEY)
    steps.back_up()
    steps.erase(*before, ("sse-c", "null"))
    if default:
        steps.encrypt_by_default(**default)
    steps.serve_backup()
    assert "photos/sse-c: it is encrypted with a customer key" in steps.copy(code=1)
    assert steps.state() == before
    wanted = {"plain": expected, "sse-s3": ("AES256", ""), "sse-kms": ("aws:kms", "invoices")}
    for key, _ in before:
        assert steps.encryption_of(key) == wanted[key.partition("/")[0]], key
    found = steps.temporary.client(0).get_object(**BUCKET, Key="sse-c", **CUSTOMER_KEY)
    assert found["Body"].read() == LARGE


def test_sse_s3_replaces_a_master_key_that_the_running_store_lacks(steps):
    steps.back_up()
    steps.serve_backup()
    steps.temporary.admin(0, "master-keys", "POST", {"name": "invoices"})
    steps.temporary.client(0).put_object(**BUCKET, Key="key", Body=LARGE, **KMS)
    steps.copy()
    assert (steps.encryption_of("key"), steps.read("key")) == (("AES256", ""), LARGE)


def test_overwrite_also_takes_back_later_changes_of_tags_holds_and_configurations(steps):
    s3 = steps.s3
    steps.enable_versioning()
    s3.put_object_lock_configuration(
        **BUCKET, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"}
    )
    tags = {name: [{"Key": "state", "Value": name}] for name in ("saved", "later")}
    s3.put_bucket_tagging(**BUCKET, Tagging={"TagSet": tags["saved"]})
    for key in ("tagged", "held"):
        steps.put(key, Tagging="state=saved")
    before = steps.state()
    steps.back_up()
    s3.put_bucket_tagging(**BUCKET, Tagging={"TagSet": tags["later"]})
    s3.put_object_tagging(**BUCKET, Key="tagged", Tagging={"TagSet": tags["later"]})
    s3.put_object_legal_hold(**BUCKET, Key="held", LegalHold={"Status": "ON"})
    later = steps.state()
    steps.serve_backup()
    assert "--overwrite" in steps.copy(code=1)
    assert (steps.state(), s3.get_bucket_tagging(**BUCKET)["TagSet"]) == (later, tags["later"])
    steps.copy("--overwrite")
    assert (steps.state(), s3.get_bucket_tagging(**BUCKET)["TagSet"]) == (before, tags["saved"])
