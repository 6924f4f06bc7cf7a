"""Access keys, passwords and the actions that the Access pages offer to limited users."""

from __future__ import annotations

import json

import boto3
import pytest
from botocore.exceptions import ClientError

from objstore.iam.bucket_permissions import bucket_permissions, earlier_presets
from tests.console.conftest import sign_in
from tests.kit.clients.actor import allow, policy

PASSWORD = "the-first-password"


@pytest.fixture
def iam(console):
    return console.client("iam")


def add_user(page, iam, name, *statements):
    """Create a user who signs in by name, as `mc admin user add` does. `page` is root's."""
    iam.create_user(UserName=name)
    iam.put_user_policy(UserName=name, PolicyName="own", PolicyDocument=policy(*statements))
    chosen = {"UserName": name, "AccessKeyId": name, "SecretAccessKey": PASSWORD}
    url = page.url.partition("#")[0] + "api/v1/iam/CreateAccessKey"
    assert page.request.post(url, data=chosen, headers={"X-Objstore-Console": "1"}).ok


def open_as(page, server, name, place):
    page.goto(f"{server.console_url}#/{place}")
    sign_in(page, server, name, PASSWORD)
    page.get_by_role("navigation", name="Menu").wait_for()


def create_key(page, name, scope, bucket):
    page.get_by_role("button", name="Create access key").click()
    form = page.get_by_role("dialog", name="Create access key")
    form.get_by_label("Name").fill(name)
    form.get_by_label("Permissions").select_option(scope)
    form.get_by_label("Bucket").fill(bucket)
    form.get_by_role("button", name="Create").click()
    secret = page.get_by_role("dialog", name="Access key for")
    secret.locator(".secret code").last.wait_for()
    keys = secret.locator(".secret code").all_inner_texts()
    form.wait_for(state="detached")
    secret.get_by_role("button", name="Close").first.click()
    return keys


def choose(page, row, action):
    row.get_by_role("button", name="Actions for").click()
    page.get_by_role("menuitem", name=action).click()
    return page.get_by_role("dialog")


def write(server, keys, bucket):
    arguments = {"aws_access_key_id": keys[0], "aws_secret_access_key": keys[1]}
    try:
        boto3.client("s3", **server.client_arguments() | arguments).put_object(
            Bucket=bucket, Key="k"
        )
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "ok"


def test_root_restricts_deactivates_and_deletes_a_service_account(go, console, bucket):
    page = go("keys")
    keys = create_key(page, f"<b>{bucket}", "write-bucket", bucket)
    assert write(console, keys, bucket) == "ok"
    heading = page.get_by_role("columnheader", name="Status").bounding_box()
    assert heading["x"] == page.get_by_role("cell", name="Active").first.bounding_box()["x"]
    row = go(f"people?view=keys&find={keys[0]}").get_by_role("row").filter(has_text=f"<b>{bucket}")
    page.get_by_role("heading", name="All access keys").wait_for()
    form = choose(page, row, "Edit")
    form.get_by_label("Permissions").select_option("read-bucket")
    form.get_by_label("Expires").fill("2099-01-02T03:04")
    form.get_by_role("button", name="Save").click()
    row.filter(has_text="2099").get_by_text(f"Read {bucket}").wait_for()
    assert write(console, keys, bucket) == "AccessDenied"
    choose(page, row, "Deactivate").get_by_role("button", name="Deactivate").click()
    row.get_by_text("Inactive").wait_for()
    assert write(console, keys, bucket) == "InvalidAccessKeyId"
    choose(page, row, "Delete").get_by_role("button", name="Delete").click()
    page.get_by_text("Access key deleted").wait_for()
    row.wait_for(state="detached")


def test_a_user_without_iam_permissions_manages_keys_and_password(
    go, stranger, console, iam, bucket
):
    add_user(go("people"), iam, bucket, allow("s3:*"))
    open_as(stranger, console, bucket, "keys")
    keys = create_key(stranger, "backup", "write-bucket", bucket)
    stranger.get_by_role("button", name="Change password").click()
    form = stranger.get_by_role("dialog")
    form.get_by_label("Current password").fill("a-wrong-password")
    for field in form.get_by_label("New password").all():
        field.fill("the-second-password")
    form.get_by_role("button", name="Save").click()
    form.get_by_text("The current password is incorrect").wait_for()
    form.get_by_label("Current password").fill(PASSWORD)
    form.get_by_role("button", name="Save").click()
    form.wait_for(state="detached")
    assert write(console, (bucket, "the-second-password"), bucket) == "ok"
    assert write(console, keys, bucket) == "ok"
    stranger.reload()
    stranger.get_by_role("button", name="Actions for").click()
    stranger.get_by_role("menuitem").first.wait_for()
    assert stranger.get_by_role("menuitem").all_inner_texts() == ["Delete…"]
    stranger.get_by_role("menuitem").click()
    form.get_by_role("button", name="Delete").click()
    stranger.get_by_text("Access key deleted").wait_for()
    assert write(console, keys, bucket) == "InvalidAccessKeyId"


def test_create_user_suggests_buckets_and_rejects_a_missing_one(go, iam, bucket):
    page = go("people")
    page.get_by_role("button", name="Create user").first.click()
    form = page.get_by_role("dialog", name="Create user")
    form.locator(f"datalist option[value={bucket}]").wait_for(state="attached")
    form.get_by_label("Name").fill(bucket)
    form.get_by_label("Permissions").select_option("write-bucket")
    form.get_by_label("Bucket", exact=True).fill("no-such-bucket")
    form.get_by_role("button", name="Create").click()
    form.get_by_role("alert").filter(has_text="does not exist").wait_for()
    assert bucket not in [user["UserName"] for user in iam.list_users(MaxItems=1000)["Users"]]
    form.get_by_label("Bucket", exact=True).fill(bucket)
    form.get_by_role("button", name="Create").click()
    page.get_by_role("dialog", name="Access key for").wait_for()
    stored = iam.get_user_policy(UserName=bucket, PolicyName=f"bucket-{bucket}")["PolicyDocument"]
    assert stored == json.loads(bucket_permissions([bucket], may_write=True))


def test_the_preset_of_an_earlier_release_is_replaced(go, iam, bucket):
    iam.create_user(UserName=bucket)
    named = {"UserName": bucket, "PolicyName": f"bucket-{bucket}"}
    iam.put_user_policy(**named, PolicyDocument=earlier_presets(bucket)[1])
    page = go(f"person/{bucket}")
    page.get_by_role("button", name="Add permissions").click()
    form = page.get_by_role("dialog")
    form.get_by_label("Permissions", exact=True).select_option("write-bucket")
    form.get_by_label("Bucket", exact=True).fill(bucket)
    form.get_by_role("button", name="Save").click()
    form.wait_for(state="detached")
    assert "s3:ListBucketMultipartUploads" in str(iam.get_user_policy(**named))


def test_a_reader_of_iam_is_offered_no_change(go, stranger, console, iam, bucket):
    """DeleteUser alone cannot delete a user that has a key."""
    reads = allow(["iam:Get*", "iam:List*", "iam:DeleteUser"])
    for name in (bucket, f"{bucket}-other"):
        add_user(go("people"), iam, name, reads)
    iam.create_group(GroupName=bucket)
    iam.add_user_to_group(GroupName=bucket, UserName=f"{bucket}-other")
    for place in ("people", f"person/{bucket}-other", f"group/{bucket}"):
        if place == "people":
            open_as(stranger, console, bucket, place)
        stranger.goto(f"{console.console_url}#/{place}")
        stranger.reload(wait_until="networkidle")
        stranger.locator("main").get_by_text(bucket).first.wait_for()
        assert set(stranger.locator("main button:visible").all_inner_texts()) <= {"Show more"}


def test_allow_is_not_offered_if_the_key_itself_is_restricted(go, console, iam, bucket):
    """Another Allow for the user would change nothing."""
    add_user(go("people"), iam, bucket, allow("s3:*"))
    keys = create_key(go(f"person/{bucket}"), "reader", "read-bucket", bucket)
    assert write(console, keys, bucket) == "AccessDenied"
    row = go("refused").get_by_role("row").filter(has_text=f"{bucket}/k")
    row.get_by_text("The policy of the service account").wait_for()
    row.get_by_role("link", name=bucket).wait_for()
    assert row.get_by_role("button", name="Allow").count() == 0
