"""Object lock, lifecycle, encryption, the scrub and Iceberg tables in the browser, checked with boto3."""

from __future__ import annotations

import uuid
import zipfile
from datetime import UTC, datetime

import httpx
import pytest
from botocore.exceptions import ClientError

from objstore.testing.warehouses import make_warehouse
from tests.console.conftest import sign_in
from tests.console.controls import (
    choose,
    control,
    dialog,
    field,
    finish,
    restore_after_dry_run,
    submit,
    text,
    wait_for_toast,
)
from tests.http.test_iceberg_views import view
from tests.kit.clients.actor import allow, policy
from tests.kit.clients.iceberg import SCHEMA, appending, table_path
from tests.kit.machines.corruptions import flip, shard_files

NEXT_YEAR = datetime.now(UTC).year + 1  # noqa: TID251 - the browser uses the real time
CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
PART_BYTES = 16 * 1024 * 1024
ON_DATE = datetime(NEXT_YEAR + 1, 1, 1, tzinfo=UTC)
RULES = [
    {
        "ID": "<b>all</b> & more",
        "Status": "Disabled",
        "Filter": {
            "And": {
                "Prefix": " a\r\nb ",
                "Tags": [{"Key": "k", "Value": ""}, {"Key": "l", "Value": "v"}],
                "ObjectSizeGreaterThan": 0,
                "ObjectSizeLessThan": 1_000_001,
            }
        },
        "Expiration": {"Days": 400},
        "Transitions": [
            {"Days": 30, "StorageClass": "STANDARD_IA"},
            {"Days": 90, "StorageClass": "GLACIER"},
        ],
        "NoncurrentVersionExpiration": {"NoncurrentDays": 90, "NewerNoncurrentVersions": 3},
        "NoncurrentVersionTransitions": [{"NoncurrentDays": 30, "StorageClass": "GLACIER_IR"}],
    },
    {
        "ID": "cleanup",
        "Status": "Enabled",
        "Filter": {},
        "Expiration": {"ExpiredObjectDeleteMarker": True},
        "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 7},
    },
    {
        "ID": "dated",
        "Status": "Enabled",
        "Filter": {"Prefix": "x"},
        "Expiration": {"Date": ON_DATE},
    },
]


def upload(page, path, content):
    """Write a file, and upload it into the open folder."""
    path.write_bytes(content)
    page.get_by_label("Files", exact=True).set_input_files(path)
    page.get_by_role("link", name=path.name).wait_for()


def versions_in(s3, bucket):
    """Return the key of each version."""
    return [row["Key"] for row in s3.list_object_versions(Bucket=bucket).get("Versions", [])]


def test_object_lock(go, s3, tmp_path):
    """Compliance mode needs a confirmation of its date, and governance is bypassed only on request."""
    bucket = f"locked-{uuid.uuid4().hex[:8]}"
    page = go("buckets")
    control(page, "bucket.create").click()
    field(page, "lock.enable").check()
    submit(page, "name", bucket)
    wait_for_toast(page, "bucket.created")
    control(go(f"settings/{bucket}"), "lock.default.change").click()
    field(page, "mode").select_option("GOVERNANCE")
    field(page, "lock.period").fill("2")
    finish(page, "save")
    rule = s3.get_object_lock_configuration(Bucket=bucket)["ObjectLockConfiguration"]["Rule"]
    assert rule == {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 2}}
    assert control(page, "versions.stop").count() == 0
    upload(go(f"browse/{bucket}"), tmp_path / "contract.txt", b"signed")
    control(page, "folder.new").click()
    submit(page, "name", "drafts")
    wait_for_toast(page, "folder.created")
    s3.put_object(Bucket=bucket, Key="held.txt", Body=b"x")

    control(go(f"object/{bucket}/held.txt"), "retention.change").click()
    field(page, "mode").select_option("")
    assert control(page, "save").is_disabled()
    field(page, "bypass").check()
    finish(page, "save")
    control(page, "hold.place").click()
    finish(page, "hold.place")
    head = s3.head_object(Bucket=bucket, Key="held.txt")
    assert (head.get("ObjectLockMode"), head["ObjectLockLegalHoldStatus"]) == (None, "ON")

    go(f"object/{bucket}/contract.txt").get_by_text(text("retention.until")).first.wait_for()
    control(page, "retention.change").click()
    field(page, "mode").select_option("COMPLIANCE")
    field(page, "bypass").check()
    field(page, "compliance.confirm").check()
    field(page, "retention.date").fill(f"{NEXT_YEAR + 1}-06-15T12:00")
    dialog(page).get_by_text(f"until 15 June {NEXT_YEAR + 1}").wait_for()
    assert control(page, "save").is_disabled()
    field(page, "compliance.confirm").check()
    finish(page, "save")
    retention = s3.get_object_retention(Bucket=bucket, Key="contract.txt")["Retention"]
    assert (retention["Mode"], retention["RetainUntilDate"].year) == ("COMPLIANCE", NEXT_YEAR + 1)

    control(go(f"settings/{bucket}"), "bucket.delete").click()
    submit(page, "type-name", bucket)
    dialog(page).get_by_text(text("incomplete.locked", count=3)).wait_for()
    assert versions_in(s3, bucket) == ["contract.txt", "drafts/", "held.txt"]
    field(page, "bypass").check()
    control(dialog(page), "delete").click()
    dialog(page).get_by_text(text("incomplete.locked", count=2)).wait_for()
    assert versions_in(s3, bucket) == ["contract.txt", "held.txt"]


def test_lifecycle_rules(go, s3, bucket):
    """The editor changes only what the user edits, shows the effect first, and never overwrites another client's change."""
    minimum = {"TransitionDefaultMinimumObjectSize": "varies_by_storage_class"}

    def stored():
        response = s3.get_bucket_lifecycle_configuration(Bucket=bucket)
        assert minimum.items() <= response.items()
        return response["Rules"]

    def store(rules):
        document = {"Rules": rules}
        s3.put_bucket_lifecycle_configuration(
            Bucket=bucket, LifecycleConfiguration=document, **minimum
        )

    store(RULES)
    for key in ("logs/1", "logs/2", "other"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    page = go(f"settings/{bucket}")
    choose(page, RULES[0]["ID"], "rule.edit")
    action = page.get_by_role("group", name=text("action.transition-noncurrent"))
    action.get_by_label(text("field.kept")).fill("2")
    field(page, "size.smaller").fill("1000002")
    control(page, "rule.review").click()
    finish(page, "save")
    first = {**RULES[0], "Filter": {"And": {**RULES[0]["Filter"]["And"]}}}
    first["Filter"]["And"]["ObjectSizeLessThan"] += 1
    transition = {**first["NoncurrentVersionTransitions"][0], "NewerNoncurrentVersions": 2}
    first["NoncurrentVersionTransitions"] = [transition]
    assert stored() == [first, *RULES[1:]]

    control(page, "rule.create").click()
    field(page, "rule.name").fill("old logs")
    field(page, "prefix").fill("logs/")
    control(page, "action.add").click()
    control(page, "action.expire").click()
    submit(page, "field.Days", "0")
    dialog(page).get_by_role("alert").get_by_text("positive integer").wait_for()
    assert control(page, "save").is_disabled()
    control(dialog(page), "cancel").click()
    submit(page, "field.Days", "10")
    now, later = (dialog(page).locator("section").nth(at) for at in (0, 1))
    now.get_by_text(text("dry-run.nothing")).wait_for()
    later.get_by_text(text("effect.delete_current", count=2)).wait_for()
    assert len(stored()) == len(RULES)
    finish(page, "save")
    assert stored()[3:] == [
        {
            "ID": "old logs",
            "Status": "Enabled",
            "Filter": {"Prefix": "logs/"},
            "Expiration": {"Days": 10},
        }
    ]

    changed = stored()[1:]
    store(changed)
    choose(page, "dated", "rule.disable")
    wait_for_toast(page, "lifecycle.changed")
    assert stored() == changed
    go(f"object/{bucket}/logs/1").get_by_text("old logs").wait_for()


def test_encryption(go, s3, bucket, tmp_path):
    """Copies keep their encryption in a bucket without a default, and SSE-C objects are explained."""

    def encryption_of(key):
        head = s3.head_object(Bucket=bucket, Key=key)
        return head.get("ServerSideEncryption"), head.get("SSEKMSKeyId", "").rpartition("/")[2]

    def set_default(algorithm):
        control(go(f"settings/{bucket}"), "encryption.change").click()
        field(page, "encryption.type").select_option(algorithm)
        if algorithm:
            dialog(page).get_by_role("combobox", name="Master key").select_option(bucket)
        finish(page, "save")

    page = go("master-keys")
    page.get_by_text(text("beside-data")).wait_for()
    control(page, "master-key.create").click()
    submit(page, "name", bucket)
    page.get_by_role("rowheader", name=bucket).wait_for()
    set_default("aws:kms")
    content = bytes(PART_BYTES + 1)
    upload(go(f"browse/{bucket}"), tmp_path / "large.txt", content)
    set_default("")
    with pytest.raises(ClientError, match="NotFound"):
        s3.get_bucket_encryption(Bucket=bucket)
    choose(go(f"browse/{bucket}"), "large.txt", "rename")
    submit(page, "rename.name", "renamed.txt")
    wait_for_toast(page, "renamed")
    assert encryption_of("renamed.txt") == ("aws:kms", bucket)
    choose(go("master-keys"), bucket, "rotate")
    finish(page, "rotate")
    page.get_by_text(text("rewrap.ended")).wait_for()
    assert s3.get_object(Bucket=bucket, Key="renamed.txt")["Body"].read() == content

    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=bucket, Key="in/s3.txt", Body=b"first", ServerSideEncryption="AES256")
    s3.put_object(Bucket=bucket, Key="in/sealed.txt", Body=b"x", **CUSTOMER_KEY)
    go(f"object/{bucket}/in/sealed.txt").get_by_text(text("error.CustomerKeyRequired")).wait_for()
    with page.expect_download() as download:
        choose(go(f"browse/{bucket}"), "in/", "download.zip")
    wait_for_toast(page, "zip.omitted", count=1)
    assert zipfile.ZipFile(download.value.path()).read("s3.txt") == b"first"
    rows = s3.list_object_versions(Bucket=bucket, Prefix="in/")["Versions"]
    moment = max(row["LastModified"] for row in rows)
    page.wait_for_timeout(1000)  # the next versions must be listed with a later second
    for row in rows:
        s3.put_object(Bucket=bucket, Key=row["Key"], Body=b"plain")
    go(f"browse/{bucket}/in/?at={moment:%Y-%m-%dT%H:%M:%S.%f}Z")
    page.get_by_role("button", name=text("past.restore")).click()
    restore_after_dry_run(page).get_by_text(text("pitr.count.customer_encrypted")).wait_for()
    assert encryption_of("in/s3.txt") == ("AES256", "")
    go(f"object/{bucket}/in/s3.txt").get_by_text("first", exact=True).wait_for()
    page.get_by_text("SSE-S3").wait_for()


def test_scrub_names_a_damaged_object(go, console, s3, bucket):
    """The overview leads to the object that one drive cannot repair."""
    before = set(shard_files(console.directories))
    s3.put_object(Bucket=bucket, Key="rotten.bin", Body=bytes(1024 * 1024))
    (shard,) = set(shard_files(console.directories)) - before
    flip(shard, shard.stat().st_size // 2)
    page = go("scrub")
    control(page, "scrub.start").click()
    page.get_by_text(text("unrecoverable", count=1)).wait_for()
    go("overview").get_by_role("link", name=text("unrecoverable", count=1)).click()
    page.get_by_role("link", name=f"{bucket}/rotten.bin").click()
    page.get_by_role("heading", name="rotten.bin").wait_for()
    s3.delete_object(Bucket=bucket, Key="rotten.bin")


def test_missing_permissions_and_an_unfinished_upgrade(stranger, console, s3, bucket):
    """Each section names the permission that it lacks, and a refusal keeps the form open with the server's reason."""
    iam = console.client("iam")
    iam.create_user(UserName=bucket)
    actions = ["s3:ListBucket", "s3:GetBucketVersioning", "s3:GetBucketObjectLockConfiguration"]
    document = policy(allow(actions, f"arn:aws:s3:::{bucket}"))
    iam.put_user_policy(UserName=bucket, PolicyName="read", PolicyDocument=document)
    key = iam.create_access_key(UserName=bucket)["AccessKey"]
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    stranger.goto(f"{console.console_url}#/settings/{bucket}")
    sign_in(stranger, console, key["AccessKeyId"], key["SecretAccessKey"])
    for action in ("s3:GetLifecycleConfiguration", "s3:GetEncryptionConfiguration"):
        stranger.get_by_text(text("error.needs", action=action)).wait_for()
    assert control(stranger, "nav.master-keys").or_(control(stranger, "nav.scrub")).count() == 0
    needed = "s3:PutBucketObjectLockConfiguration"
    stranger.get_by_text(text("needs-to-change", action=needed)).wait_for()
    enable = stranger.get_by_role("button", name=text("lock.enable"))
    assert enable.count() == 0

    document = policy(allow([*actions, needed], f"arn:aws:s3:::{bucket}"))
    iam.put_user_policy(UserName=bucket, PolicyName="read", PolicyDocument=document)
    stranger.reload()
    enable.click()
    refusal = "<Error><Code>UpgradeIncomplete</Code><Message>Outdated: node-3</Message></Error>"
    stranger.route(
        "**/s3/*?object-lock",
        lambda route: route.fulfill(status=409, content_type="application/xml", body=refusal),
    )
    submit(stranger, "type-name", bucket)
    dialog(stranger).get_by_text("node-3").wait_for()


def test_iceberg_tables_with_their_schemas_and_snapshots(go, console, bucket):
    from axe_playwright_python.sync_playwright import Axe

    make_warehouse(console, bucket)
    with httpx.Client(base_url=f"{console.endpoint_url}/_iceberg/v1", trust_env=False) as http:
        form = {"client_id": console.access_key, "client_secret": console.secret_key}
        token = http.post("oauth/tokens", data={"grant_type": "client_credentials", **form}).json()
        http.headers["authorization"] = f"Bearer {token['access_token']}"
        for path, body in (
            ("namespaces", {"namespace": ["shop", "eu"]}),
            ("namespaces/shop%1Feu/tables", {"name": "<b>orders", "schema": SCHEMA}),
            ("namespaces/shop/views", view("totals")),
            (table_path("shop.eu.<b>orders"), appending(2**62 + 1, number=1)),
        ):
            http.post(f"{bucket}/{path}", json=body).raise_for_status()
    page = go("tables")
    page.set_viewport_size({"width": 320, "height": 640})
    for link, shown in ((bucket, "totals"), ("<b>orders", f"{2**62 + 1} (main)")):
        page.get_by_role("link", name=link).click()
        page.get_by_text(shown).wait_for()
        assert Axe().run(page).response["violations"] == []
        assert page.evaluate("document.documentElement.scrollWidth") <= 320
    page.get_by_role("heading", name="shop.eu.<b>orders").wait_for()
    page.get_by_role("row", name="n long").wait_for()
    page.get_by_role("link", name=text("tables.files")).click()
    page.get_by_role("link", name="metadata").wait_for()
