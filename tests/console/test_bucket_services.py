"""Websites, reports, events, replication, restores and imports in the browser, checked with boto3."""

from __future__ import annotations

import json
import os
import queue
import re
import subprocess
import threading
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, HTTPServer

import boto3
import pytest
from botocore.exceptions import ClientError

from tests.console.conftest import WAIT_MS, sign_in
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
from tests.kit.clients.actor import allow, policy
from tests.kit.clients.importing import PROGRAM

MARKUP = "<img src=x onerror=alert(1)>"
ENABLED = {"Status": "Enabled"}


@pytest.fixture
def webhook():
    """Give an HTTP server that responds with `status` and queues the keys of the events that it accepts."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            if server.status == 200:
                for record in body.get("Records", []):
                    server.keys.put(record["s3"]["object"]["key"])
            self.send_response(server.status)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.status, server.keys = 200, queue.Queue()
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        yield server
        server.shutdown()


def without_metadata(response):
    """Return the configuration in a boto3 response."""
    return {name: value for name, value in response.items() if name != "ResponseMetadata"}


def add_target(page, name, kind, url, **options):
    """Add a target on the Targets page."""
    control(page, "target.add").click()
    field(page, "target.kind").select_option(kind)
    for label, value in {"Name": name, "URL": url, **options}.items():
        dialog(page).get_by_label(label, exact=True).fill(value)
    finish(page, "add")


def test_website(go, s3, bucket):
    """The form keeps the routing rules, and does not overwrite another client's change."""
    page = go(f"settings/{bucket}?tab=website")
    page.get_by_text(text("website.no-domain")).wait_for()
    control(page, "setting.website.enable").click()
    finish(page, "save")
    stored = without_metadata(s3.get_bucket_website(Bucket=bucket))
    assert stored == {"IndexDocument": {"Suffix": "index.html"}}

    stored["RoutingRules"] = [{"Redirect": {"HostName": "example.com"}}]
    s3.put_bucket_website(Bucket=bucket, WebsiteConfiguration=stored)
    control(page, "setting.website.edit").click()
    submit(page, "website.error", "lost.html")
    dialog(page).get_by_text(text("configuration.changed")).wait_for()
    page.keyboard.press("Escape")
    control(page, "setting.website.edit").click()
    submit(page, "website.error", MARKUP)
    page.locator("dd").get_by_text(MARKUP).wait_for()
    expected = {**stored, "ErrorDocument": {"Key": MARKUP}}
    assert without_metadata(s3.get_bucket_website(Bucket=bucket)) == expected

    page.get_by_role("button", name=text("setting.website.disable")).click()
    finish(page, "rule.disable")
    with pytest.raises(ClientError, match="NoSuchWebsiteConfiguration"):
        s3.get_bucket_website(Bucket=bucket)


def test_access_logs_and_inventory(go, s3, bucket):
    """A rejected destination keeps the form open, and the first report appears with its manifest."""
    reports = f"{bucket}-reports"
    s3.create_bucket(Bucket=reports)
    s3.put_object(Bucket=bucket, Key="a", Body=b"a")
    page = go(f"settings/{bucket}?tab=reports")
    control(page, "setting.logging.enable").click()
    submit(page, "destination.bucket", "no-such-bucket")
    dialog(page).get_by_role("alert").wait_for()
    field(page, "destination.bucket").fill(reports)
    field(page, "destination.prefix").fill("")
    finish(page, "save")
    logging = s3.get_bucket_logging(Bucket=bucket)["LoggingEnabled"]
    assert (logging["TargetBucket"], logging["TargetPrefix"]) == (reports, "")
    page.get_by_role("button", name=text("setting.logging.disable")).click()
    finish(page, "rule.disable")
    assert "LoggingEnabled" not in s3.get_bucket_logging(Bucket=bucket)

    control(page, "setting.inventory.create").click()
    field(page, "name").fill("daily")
    field(page, "destination.bucket").fill(reports)
    dialog(page).get_by_label("ETag").check()
    finish(page, "save")
    page.get_by_text("manifest.json").wait_for()
    stored = s3.get_bucket_inventory_configuration(Bucket=bucket, Id="daily")
    assert "ETag" in stored["InventoryConfiguration"]["OptionalFields"]
    choose(page, "daily", "inventory.run")
    control(page, "setting.inventory.create").click()
    field(page, "name").fill("daily")
    submit(page, "destination.bucket", bucket)
    dialog(page).get_by_text(text("inventory.exists")).wait_for()
    page.keyboard.press("Escape")
    choose(page, "daily", "rule.delete")
    finish(page, "delete")
    page.get_by_text(text("setting.inventory.none")).wait_for()


def test_a_target_receives_events_and_its_outage_is_shown(go, s3, bucket, webhook):
    """An edit keeps the event types and filters that it does not touch."""
    page = go("targets")
    add_target(page, bucket, "webhook", f"http://127.0.0.1:{webhook.server_port}/")
    choose(page, bucket, "target.test")
    wait_for_toast(page, "target.works")
    control(go(f"settings/{bucket}?tab=events"), "setting.notification.create").click()
    field(page, "rule.name").fill(MARKUP)
    field(page, "target").select_option(label=f"{bucket} (webhook)")
    field(page, "suffix").fill(".jpg")
    finish(page, "save")
    webhook.status = 503
    s3.put_object(Bucket=bucket, Key="a.jpg", Body=b"a")
    page.locator("dd").get_by_text("503").wait_for()
    webhook.status = 200
    assert webhook.keys.get(timeout=WAIT_MS / 1000) == "a.jpg"

    stored = without_metadata(s3.get_bucket_notification_configuration(Bucket=bucket))
    (rule,) = stored["QueueConfigurations"]
    rule["Events"] = ["s3:ObjectCreated:Copy"]
    s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration=stored)
    page.reload()
    choose(page, MARKUP, "rule.edit")
    field(page, "event.ObjectRemoved").check()
    finish(page, "save")
    rule["Events"].append("s3:ObjectRemoved:*")
    assert without_metadata(s3.get_bucket_notification_configuration(Bucket=bucket)) == stored
    choose(page, MARKUP, "rule.delete")
    finish(page, "delete")
    assert without_metadata(s3.get_bucket_notification_configuration(Bucket=bucket)) == {}
    choose(go("targets"), bucket, "remove")
    finish(page, "remove")
    assert page.get_by_text(bucket).count() == 0


def test_the_live_feed_resumes_after_a_pause(go, s3, bucket):
    """Changes that were made during the pause appear, and other prefixes do not."""
    page = go(f"settings/{bucket}?tab=changes")
    page.get_by_label(text("prefix")).fill("in/")
    page.keyboard.press("Enter")
    page.get_by_text(text("feed.watching")).wait_for()
    for key in ("out", f"in/{MARKUP}"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    page.get_by_role("rowheader", name=MARKUP).wait_for()
    control(page, "pause").click()
    s3.delete_object(Bucket=bucket, Key=f"in/{MARKUP}")
    control(page, "feed.watch").click()
    page.get_by_role("cell", name=text("cause.delete")).wait_for()
    assert page.get_by_role("rowheader").all_inner_texts() == [f"in/{MARKUP}"] * 2
    control(page, "setting.feed-retention.edit").click()
    submit(page, "period", "2")
    page.get_by_text(text("setting.feed-retention.some", time="2 days")).wait_for()
    page.get_by_role("button", name=text("setting.feed-retention.disable")).click()
    finish(page, "rule.disable")
    page.get_by_text(text("setting.feed-retention.none")).wait_for()


def test_replication(go, console, s3, bucket):
    """A rule replicates to another bucket, and an edit keeps the elements that the form does not have."""
    copy = f"{bucket}-copy"
    s3.create_bucket(Bucket=copy)
    for name in (bucket, copy):
        s3.put_bucket_versioning(Bucket=name, VersioningConfiguration=ENABLED)
    page = go("targets")
    keys = {"access_key": console.access_key, "secret_key": console.secret_key}
    add_target(page, copy, "s3", s3.meta.endpoint_url, **keys)
    control(go(f"settings/{bucket}?tab=replication"), "setting.replication.create").click()
    field(page, "rule.name").fill("all")
    field(page, "target").select_option(copy)
    field(page, "destination.bucket").fill(copy)
    finish(page, "save")
    s3.put_object(Bucket=bucket, Key="a", Body=b"a")
    s3.get_waiter("object_exists").wait(Bucket=copy, Key="a", WaiterConfig={"Delay": 1})
    choose(page, f"{copy}/{copy}", "resync")
    finish(page, "resync")
    page.get_by_text(text("delivery.current")).wait_for()
    go(f"object/{copy}/a").locator("dd").get_by_text(text("replication.REPLICA")).wait_for()

    stored = s3.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"]
    (rule,) = stored["Rules"]
    rule["DeleteMarkerReplication"] = {"Status": "Enabled"}
    s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=stored)
    choose(go(f"browse/{bucket}/"), "a", "delete")
    s3.get_waiter("object_not_exists").wait(Bucket=copy, Key="a", WaiterConfig={"Delay": 1})
    control(page, "undo").click()
    s3.get_waiter("object_exists").wait(Bucket=copy, Key="a", WaiterConfig={"Delay": 1})

    rule["Filter"] = {"And": {"Prefix": "old/", "Tags": [{"Key": "k", "Value": "v"}]}}
    rule["DeleteMarkerReplication"] = {"Status": "Disabled"}
    rule["Destination"]["StorageClass"] = "STANDARD_IA"
    s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=stored)
    choose(go(f"settings/{bucket}?tab=replication"), "all", "rule.edit")
    field(page, "prefix").fill("new/")
    finish(page, "save")
    rule["Filter"]["And"]["Prefix"] = "new/"
    assert s3.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"] == stored
    choose(page, "all", "rule.delete")
    finish(page, "delete")
    page.get_by_text(text("setting.replication.none")).wait_for()


def test_the_restore_window_undoes_changes_without_versioning(go, s3, bucket):
    """The dry run changes nothing, and the restore itself can be undone."""

    def contents():
        keys = [row["Key"] for row in s3.list_objects_v2(Bucket=bucket)["Contents"]]
        return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}

    s3.put_object(Bucket=bucket, Key="a", Body=b"good")
    page = go(f"settings/{bucket}?tab=restore")
    control(page, "setting.window.edit").click()
    finish(page, "save")
    moment = datetime.now(UTC).astimezone()  # noqa: TID251 - the server uses the real time
    page.get_by_role("button", name=text("pitr.start")).click()
    submit(page, "past.moment", "2020-01-01T00:00")
    dialog(page).get_by_role("alert").wait_for()
    for key in ("a", MARKUP):
        s3.put_object(Bucket=bucket, Key=key, Body=b"bad")
    submit(page, "past.moment", f"{moment:%Y-%m-%dT%H:%M:%S.%f}"[:-3].rstrip("0").rstrip("."))
    dialog(page).get_by_role("rowheader", name=MARKUP).wait_for()
    assert contents() == {"a": b"bad", MARKUP: b"bad"}
    restore_after_dry_run(page)
    assert contents() == {"a": b"good"}
    page.reload()
    page.locator("dd").get_by_text("10 B", exact=True).wait_for()
    choose(page, f"{bucket}/", "undo")
    restore_after_dry_run(page)
    assert contents() == {"a": b"bad", MARKUP: b"bad"}


def test_snapshots_are_browsed_compared_restored_and_deleted(go, console, s3, bucket):
    for key in ("dir/changed", "deleted"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"old")
    page = go(f"settings/{bucket}?tab=snapshots")
    page.get_by_role("button", name=text("snapshot.create")).click()
    field(page, "name").fill("first")
    finish(page, "create")
    for key in ("dir/changed", MARKUP):
        s3.put_object(Bucket=bucket, Key=key, Body=b"newer")
    s3.delete_object(Bucket=bucket, Key="deleted")

    choose(page, "first", "snapshot.browse")
    dialog(page).get_by_role("button", name="dir/").click()
    with page.expect_download() as download:
        dialog(page).get_by_role("link", name="changed").click()
    assert download.value.path().read_bytes() == b"old"
    finish(page, "close")
    choose(page, "first", "snapshot.compare")
    for key, change in ((MARKUP, "added"), ("deleted", "deleted"), ("dir/changed", "changed")):
        row = dialog(page).get_by_role("row").filter(has_text=key)
        row.get_by_role("cell", name=text(f"snapshot-change.{change}")).wait_for()
    finish(page, "close")

    choose(page, "first", "snapshot.credentials")
    control(dialog(page), "create").click()
    keys = dict(re.findall(r"export (\w+)=(\S+)", dialog(page).locator("code").inner_text()))
    names = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")
    arguments = console.client_arguments() | {name.lower(): keys[name] for name in names}
    assert boto3.client("s3", **arguments).head_object(Bucket=bucket, Key="deleted")["ETag"]
    finish(page, "close")

    go(f"settings/{bucket}").get_by_text(text("snapshot.usage", size="6 B")).wait_for()
    control(page, "bucket.delete").click()
    dialog(page).get_by_text(text("bucket.delete.snapshots")).wait_for()
    assert control(dialog(page), "delete").count() == 0
    finish(page, "close")

    control(page, "tab.snapshots").click()
    choose(page, "first", "restore")
    control(dialog(page), "dry-run").click()
    dialog(page).get_by_role("rowheader", name=MARKUP).wait_for()
    restore_after_dry_run(page)
    assert s3.get_object(Bucket=bucket, Key="dir/changed")["Body"].read() == b"old"
    finish(page, "close")
    choose(page, "first", "delete")
    finish(page, "delete")
    control(page, "actions-for", name="first").wait_for(state="detached")

    page.get_by_role("button", name=text("schedule.create")).click()
    field(page, "name").fill("hourly")
    finish(page, "save")
    page.get_by_text("hourly@").first.wait_for()
    page.get_by_role("button", name=re.compile("hourly$")).click()
    page.get_by_role("menuitem", name=text("remove")).click()
    finish(page, "remove")
    page.get_by_text(text("schedule.none")).wait_for()


def test_a_restore_destroys_content_only_after_a_second_dry_run(go, s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Suspended"})
    s3.put_object(Bucket=bucket, Key="a", Body=b"only copy")
    page = go(f"browse/{bucket}/?at=2020-01-01T00:00:00Z")
    page.get_by_role("button", name=text("past.restore")).click()
    override = dialog(page).get_by_role("button", name=text("pitr.option.allow_data_loss"))
    override.wait_for()
    assert control(dialog(page), "restore").is_disabled()
    override.click()
    dialog(page).get_by_text(text("pitr.warning.allow_data_loss")).wait_for()
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 1
    restore_after_dry_run(page)
    assert "Versions" not in s3.list_object_versions(Bucket=bucket)


def test_an_import_shows_its_progress(go, console, bucket, tmp_path):
    """The page shows what the real importer reported."""
    source = tmp_path / "source"
    source.mkdir()
    (source / "a").write_bytes(b"abc")
    environment = {
        **os.environ,
        "DESTINATION_ACCESS_KEY": console.access_key,
        "DESTINATION_SECRET_KEY": console.secret_key,
    }
    options = ["--to", f"{console.endpoint_url}/{bucket}", "--journal", tmp_path / "journal"]
    command = [PROGRAM, "import", source, *options]
    subprocess.run(command, env=environment, check=True)
    page = go("imports")
    page.get_by_text(text("import.amount", count=1, size="3 B")).wait_for()
    control(page, "actions-for").click()
    control(page, "import.forget").click()
    page.get_by_text(text("imports.none")).wait_for()


def test_each_section_names_the_missing_permission(stranger, console, s3, bucket):
    """A user who can only list the bucket can still watch it."""
    iam = console.client("iam")
    iam.create_user(UserName=bucket)
    document = policy(allow("s3:ListBucket", f"arn:aws:s3:::{bucket}"))
    iam.put_user_policy(UserName=bucket, PolicyName="list", PolicyDocument=document)
    key = iam.create_access_key(UserName=bucket)["AccessKey"]
    stranger.goto(f"{console.console_url}#/browse/{bucket}")
    sign_in(stranger, console, key["AccessKeyId"], key["SecretAccessKey"])
    control(stranger, "tab.changes").click()
    control(stranger, "feed.watch").click()
    stranger.get_by_text(text("feed.watching")).wait_for()
    assert control(stranger, "nav.targets").or_(control(stranger, "nav.imports")).count() == 0
    for tab, action in (
        ("events", "s3:GetBucketNotification"),
        ("replication", "s3:GetReplicationConfiguration"),
        ("restore", "s3:GetBucketVersioning"),
        ("website", "s3:GetBucketWebsite"),
        ("reports", "s3:GetBucketLogging"),
    ):
        control(stranger, f"tab.{tab}").press("Enter")
        stranger.get_by_text(text("error.needs", action=action)).first.wait_for()
