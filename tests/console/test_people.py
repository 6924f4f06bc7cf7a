"""Giving others access, and taking it back."""

from __future__ import annotations

import json
import urllib.error
import urllib.request

from tests.console.conftest import sign_in


def status_of(url):
    """Return what somebody without any key is answered."""
    try:
        with urllib.request.urlopen(url, timeout=60) as answer:
            return answer.status
    except urllib.error.HTTPError as error:
        with error:
            return error.code


def test_a_link_works_until_it_is_revoked(go, s3, bucket, page):
    """A link that nobody can take back is a door that stays open."""
    s3.put_object(Bucket=bucket, Key="plan.txt", Body=b"x")
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    go(f"object/{bucket}/plan.txt").get_by_role("button", name="Copy share link").click()
    page.get_by_text("Link copied.").wait_for()
    link = page.evaluate("navigator.clipboard.readText()")
    assert status_of(link) == 200
    page.get_by_role("link", name="Share links").click()
    row = page.get_by_role("row").filter(has_text=f"{bucket}/plan.txt")
    row.get_by_text("1 (most recent").wait_for()
    row.get_by_role("button", name="Revoke").click()
    page.get_by_text("Share link revoked").wait_for()
    assert status_of(link) == 403


def test_a_reader_of_one_bucket_sees_that_one(go, stranger, console, s3, bucket):
    """Somebody with few rights must find what is his, be offered nothing else, and the reason must be there for who asks why."""
    s3.put_object(Bucket=bucket, Key="letter.txt", Body=b"x")
    name = f"ann-{bucket}"
    page = go("people")
    page.get_by_role("button", name="Create user").first.click()
    form = page.get_by_role("dialog", name="Create user")
    form.get_by_label("Name").fill(name)
    form.get_by_label("Bucket").fill(bucket)
    form.get_by_role("button", name="Create").click()
    secret = page.get_by_role("dialog", name="Access key for")
    secret.locator(".secret code").last.wait_for()
    access_key, secret_key = secret.locator(".secret code").all_inner_texts()
    secret.get_by_role("button", name="Close").first.click()

    sign_in(stranger, console, access_key=access_key, secret_key=secret_key)
    stranger.get_by_role("link", name=bucket).click()
    stranger.get_by_role("link", name="letter.txt").wait_for()
    stranger.get_by_text("You have read-only access").wait_for()
    assert stranger.get_by_role("button", name="Upload").count() == 0
    assert stranger.get_by_role("link", name="Users and groups").count() == 0
    stranger.goto(f"{console.console_url}#/settings/{bucket}")
    stranger.get_by_text("Access denied.").first.wait_for()

    row = go("refused").get_by_role("row").filter(has_text=name).first
    row.get_by_role("link", name="Simulate").click()
    page.get_by_role("button", name="Simulate request").click()
    page.get_by_text("Denied.").wait_for()
    page.go_back()
    row.get_by_role("button", name="Allow…").click()
    page.get_by_role("dialog").get_by_role("button", name="Allow").click()
    page.get_by_text("Policy saved").wait_for()
    row.get_by_role("link", name="Simulate").click()
    page.get_by_role("button", name="Simulate request").click()
    page.get_by_text("Allowed.").wait_for()


def test_an_inbox_takes_files_and_shows_nothing(stranger, console, s3, bucket, tmp_path):
    """The policy that most people write speaks of what is in a bucket, and not of the bucket: its holders may bring things."""
    (tmp_path / "letter.txt").write_text("x")
    iam, name = console.client("iam"), f"bob-{bucket}"
    iam.create_user(UserName=name)
    may = {"Effect": "Allow", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    iam.put_user_policy(
        UserName=name, PolicyName="p", PolicyDocument=json.dumps({"Statement": may})
    )
    key = iam.create_access_key(UserName=name)["AccessKey"]
    sign_in(stranger, console, access_key=key["AccessKeyId"], secret_key=key["SecretAccessKey"])
    stranger.get_by_label("Open a bucket or").fill(bucket)
    stranger.get_by_role("button", name="Open").click()
    stranger.get_by_role("heading", name="You do not have permission to list").wait_for()
    stranger.get_by_label("Files", exact=True).set_input_files(tmp_path / "letter.txt")
    stranger.get_by_text("1 file uploaded").wait_for()
    assert s3.get_object(Bucket=bucket, Key="letter.txt")["Body"].read() == b"x"


def test_a_group_gives_its_rights_to_whoever_is_in_it(go, console):
    """Rights that are given one by one are forgotten one by one when somebody leaves."""
    iam = console.client("iam")
    iam.create_user(UserName="gina")
    page = go("people")
    page.get_by_role("button", name="Create group").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name").fill("readers")
    dialog.get_by_role("button", name="Create").click()
    page.get_by_role("heading", name="readers").wait_for()
    page.get_by_role("button", name="Add user").click()
    dialog.get_by_label("Name").select_option("gina")
    dialog.get_by_role("button", name="Add").click()
    page.get_by_role("link", name="gina").wait_for()
    page.get_by_role("button", name="Add permissions").click()
    dialog.get_by_label("Permissions").select_option("read")
    dialog.get_by_role("button", name="Save").click()
    page.get_by_text("AmazonS3ReadOnlyAccess").wait_for()
    page.get_by_role("link", name="gina").click()
    page.get_by_label("Bucket and object key").fill("some/object")
    page.get_by_role("button", name="Simulate request").click()
    page.get_by_text("Allowed.").wait_for()
    page.get_by_role("button", name="Remove from group readers").click()
    page.get_by_text("not in any group").wait_for()
    assert iam.list_groups_for_user(UserName="gina")["Groups"] == []
