"""What the console offers and says about deletions, depending on the user's permissions and on what the bucket keeps."""

from __future__ import annotations

import re

import pytest

from tests.console.conftest import sign_in
from tests.console.controls import (
    TEXTS,
    control,
    dialog,
    finish,
    restore_after_dry_run,
    text,
    wait_for_rows,
    wait_for_toast,
)
from tests.kit.clients.actor import S3, allow, policy

LISTING = ["s3:ListBucket", "s3:ListBucketVersions"]
READING = ["s3:GetObject", "s3:GetObjectVersion", "s3:GetObjectTagging"]
WRITING = ["s3:PutObject", "s3:PutObjectTagging", "s3:DeleteObject"]
CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
TAGS = [{"Key": "a", "Value": "b"}]
QUOTA = "<QuotaConfiguration><Objects>5</Objects></QuotaConfiguration>"
PERMANENT = re.compile("permanently|cannot undo|cannot be restored", re.IGNORECASE)
TABS = ("events", "changes", "replication", "snapshots", "restore", "website", "reports")


@pytest.fixture
def visit(stranger, console, bucket):
    """Give a function that opens a page as a user who can list a prefix of the bucket, and do some actions there."""
    iam = console.client("iam")
    iam.create_user(UserName=bucket)
    key = iam.create_access_key(UserName=bucket)["AccessKey"]

    def open_as_user(place, actions, prefix="", more=()):
        within = {"Condition": {"StringLike": {"s3:prefix": f"{prefix}*"}}} if prefix else {}
        document = policy(
            allow(LISTING, S3 + bucket, **within),
            allow(["s3:GetBucketVersioning", *more], S3 + bucket),
            allow(actions, f"{S3}{bucket}/{prefix}*"),
        )
        iam.put_user_policy(UserName=bucket, PolicyName="own", PolicyDocument=document)
        stranger.goto(f"{console.console_url}#/{place}")
        sign_in(stranger, console, key["AccessKeyId"], key["SecretAccessKey"])
        stranger.get_by_role("navigation", name="Menu").wait_for()
        return stranger

    yield open_as_user
    iam.delete_access_key(UserName=bucket, AccessKeyId=key["AccessKeyId"])
    iam.delete_user_policy(UserName=bucket, PolicyName="own")
    iam.delete_user(UserName=bucket)


def enable_versioning(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def call_api(page, console, method, path, **document):
    """Call the admin API with the session of a page."""
    url, headers = f"{console.console_url}api/v1/{path}", {"X-Objstore-Console": "1"}
    response = page.request.fetch(url, method=method, headers=headers, data=document)
    assert response.ok, response.text()


def content_of(s3, bucket, key, **more):
    return s3.get_object(Bucket=bucket, Key=key, **more)["Body"].read()


def ask_to_delete(page, name, sentence, **values):
    """Choose Delete for a row, wait for a sentence of the question, and return the question's text."""
    control(page, "actions-for", name=name).click()
    control(page, "delete").click()
    dialog(page).get_by_text(text(sentence, **values)).wait_for()
    return dialog(page).inner_text()


@pytest.mark.parametrize("prefix", ["", "home/"])
def test_undo_and_restore_without_deleting_versions(visit, s3, bucket, prefix):
    """CopyObject cannot bring back the tagged object or the SSE-C object for this user, so the server restores those."""
    enable_versioning(s3, bucket)
    s3.put_object(Bucket=bucket, Key="home/plain", Body=b"old")
    s3.put_object(Bucket=bucket, Key="home/plain", Body=b"new", CacheControl="max-age=5")
    s3.put_object(Bucket=bucket, Key="home/sealed", Body=b"secret", **CUSTOMER_KEY)
    s3.put_object(Bucket=bucket, Key="home/tagged", Body=b"tagged", Tagging="a=b")
    page = visit(f"browse/{bucket}/home/", READING + WRITING, prefix)
    control(page, "select.all").click()
    control(page.locator(".selection"), "delete").click()
    wait_for_rows(page, [])
    control(page, "undo").click()
    wait_for_toast(page, "undone", count=3)
    assert content_of(s3, bucket, "home/plain") == b"new"
    assert s3.head_object(Bucket=bucket, Key="home/plain")["CacheControl"] == "max-age=5"
    assert content_of(s3, bucket, "home/sealed", **CUSTOMER_KEY) == b"secret"
    assert s3.get_object_tagging(Bucket=bucket, Key="home/tagged")["TagSet"] == TAGS

    for _ in range(2):
        s3.delete_object(Bucket=bucket, Key="home/plain")
    s3.delete_object(Bucket=bucket, Key="home/never")
    control(page, "deleted.show").click()
    page.get_by_role("row", name="never").get_by_text(text("deleted.lost")).wait_for()
    control(page.get_by_role("row", name="plain"), "restore").click()
    wait_for_toast(page, "restored", name="\u2068plain\u2069")
    assert content_of(s3, bucket, "home/plain") == b"new"


def delete_all_rows(page):
    control(page, "select.all").click()
    control(page.locator(".selection"), "delete").click()
    control(page, "undo").wait_for()


@pytest.mark.parametrize("more", [[], ["s3:DeleteObjectVersion"]], ids=["copies", "markers"])
@pytest.mark.parametrize(
    ("key", "reason"),
    [("doc", "deleted-again"), ("in/doc", "nothing"), ("doc", "superseded")],
)
def test_undo_counts_only_the_objects_that_came_back(visit, s3, bucket, more, key, reason):
    enable_versioning(s3, bucket)
    version = s3.put_object(Bucket=bucket, Key=key, Body=b"old")["VersionId"]
    s3.put_object(Bucket=bucket, Key=f"{key}.bak", Body=b"untouched")
    page = visit(f"browse/{bucket}/", READING + WRITING + more)
    delete_all_rows(page)
    if reason == "superseded":
        s3.put_object(Bucket=bucket, Key=key, Body=b"newer")
    else:
        s3.delete_object(
            Bucket=bucket, Key=key, **{"VersionId": version} if reason == "nothing" else {}
        )
    control(page, "undo").click()
    message = TEXTS[f"restore.{reason}"]
    wait_for_toast(page, "incomplete", done="1 object restored", count=1, message=message)
    listed = s3.list_objects_v2(Bucket=bucket)["Contents"]
    kept = {key: b"newer"} if reason == "superseded" else {}
    found = {one["Key"]: content_of(s3, bucket, one["Key"]) for one in listed}
    assert found == {f"{key}.bak": b"untouched", **kept}


def test_restore_does_not_take_credit_for_a_newer_upload(go, s3, bucket):
    enable_versioning(s3, bucket)
    s3.put_object(Bucket=bucket, Key="doc", Body=b"old")
    s3.delete_object(Bucket=bucket, Key="doc")
    page = go(f"browse/{bucket}/?deleted=1")
    control(page, "restore").wait_for()
    s3.put_object(Bucket=bucket, Key="doc", Body=b"newer")
    control(page, "restore").click()
    wait_for_toast(page, "restore.superseded")
    assert content_of(s3, bucket, "doc") == b"newer"


def test_undo_and_restore_offer_to_drop_tags_that_the_user_cannot_copy(visit, s3, bucket):
    enable_versioning(s3, bucket)
    for key in ("one", "two"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"tagged", Tagging="a=b")
    s3.put_object(Bucket=bucket, Key="plain")
    actions = ["s3:GetObject", "s3:GetObjectVersion", "s3:PutObject", "s3:DeleteObject"]
    page = visit(f"browse/{bucket}/", actions)
    delete_all_rows(page)
    control(page, "undo").click()
    dialog(page).get_by_text(text("restore.without-tags.many", count=2)).wait_for()
    wait_for_rows(page, ["plain"])
    finish(page, "restore.without-tags")
    wait_for_toast(page, "undone", count=3)
    assert page.locator(".toast.bad").count() == 0
    assert content_of(s3, bucket, "two") == b"tagged"

    s3.put_object(Bucket=bucket, Key="one", Body=b"again", Tagging="a=b")
    s3.delete_object(Bucket=bucket, Key="one")
    control(page, "deleted.show").click()
    control(page, "restore").click()
    dialog(page).get_by_text(text("restore.without-tags.about")).wait_for()
    finish(page, "restore.without-tags")
    assert content_of(s3, bucket, "one") == b"again"


def test_undo_asks_before_it_drops_an_acl(visit, s3, bucket):
    enable_versioning(s3, bucket)
    rules = {"Rules": [{"ObjectOwnership": "BucketOwnerPreferred"}]}
    s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls=rules)
    s3.delete_public_access_block(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="doc", Body=b"public", ACL="public-read")
    page = visit(f"browse/{bucket}/", ["s3:GetObject*", *WRITING])
    delete_all_rows(page)
    control(page, "undo").click()
    dialog(page).get_by_text(text("restore.without-acl.about")).wait_for()
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 0
    finish(page, "restore.without-acl")
    wait_for_toast(page, "undone", count=1)
    assert len(s3.get_object_acl(Bucket=bucket, Key="doc")["Grants"]) == 1


@pytest.mark.parametrize("more", [[], ["s3:DeleteObjectVersion"]], ids=["copies", "markers"])
def test_undo_can_be_retried_after_a_lost_connection(visit, s3, bucket, more):
    enable_versioning(s3, bucket)
    s3.put_object(Bucket=bucket, Key="doc", Body=b"doc")
    page = visit(f"browse/{bucket}/", READING + WRITING + more)
    delete_all_rows(page)
    page.route("**/s3/**", lambda route: route.abort())
    control(page, "undo").click()
    retry = control(page.locator(".toast.bad"), "retry")
    retry.wait_for()
    page.unroute("**/s3/**")
    retry.click()
    wait_for_toast(page, "undone", count=1)
    assert content_of(s3, bucket, "doc") == b"doc"


def test_the_search_finds_decomposed_names_and_says_that_it_omits_deleted_objects(go, s3, bucket):
    enable_versioning(s3, bucket)
    for key in ("my-e\u0301cole", "old-\u00e9cole"):
        s3.put_object(Bucket=bucket, Key=key)
    s3.delete_object(Bucket=bucket, Key="old-\u00e9cole")
    page = go(f"browse/{bucket}/?deleted=1&find=%C3%A9cole")
    control(page, "search-everywhere").click()
    page.get_by_text(text("search.omits-deleted")).wait_for()
    wait_for_rows(page, ["my-e\u0301cole"])


def test_a_version_is_restored_without_its_tags_only_on_request(visit, s3, bucket):
    enable_versioning(s3, bucket)
    s3.put_object(Bucket=bucket, Key="doc", Body=b"old", Tagging="a=b")
    s3.put_object(Bucket=bucket, Key="doc", Body=b"new")
    page = visit(f"object/{bucket}/doc", READING + WRITING)
    control(page.locator(".versions"), "actions-for").click()
    control(page, "version.delete").wait_for(state="detached")
    control(page, "version.restore").click()
    dialog(page).get_by_text(text("restore.without-tags.about")).wait_for()
    assert content_of(s3, bucket, "doc") == b"new"
    finish(page, "restore.without-tags")
    assert content_of(s3, bucket, "doc") == b"old"


def test_a_user_who_cannot_undo_is_asked_first(visit, s3, bucket):
    enable_versioning(s3, bucket)
    s3.put_object(Bucket=bucket, Key="doc")
    page = visit(f"browse/{bucket}/", ["s3:GetObject", "s3:DeleteObject"])
    assert not PERMANENT.search(ask_to_delete(page, "doc", "delete.Enabled"))
    finish(page, "delete")
    wait_for_toast(page, "deleted", count=1)
    assert control(page, "undo").count() == 0


def test_a_deletion_is_called_permanent_only_if_nothing_keeps_the_data(go, console, s3, bucket):
    s3.put_object(Bucket=bucket, Key="doc", Body=b"doc")
    page = go(f"browse/{bucket}/")
    assert PERMANENT.search(ask_to_delete(page, "doc", "delete.Off"))
    finish(page, "cancel")
    call_api(page, console, "POST", f"buckets/{bucket}/snapshots", name="first")
    assert not PERMANENT.search(ask_to_delete(page, "doc", "kept.only-snapshots"))
    finish(page, "cancel")
    call_api(page, console, "PUT", "restore-window", bucket=bucket, seconds=7 * 86_400)
    assert not PERMANENT.search(ask_to_delete(page, "doc", "kept.window", time="7 days"))
    finish(page, "delete")

    go(f"settings/{bucket}").get_by_text(text("kept.window", time="7 days")).wait_for()
    assert not PERMANENT.search(page.locator("main").inner_text())
    control(page, "kept.open").click()
    page.locator(".deletion").get_by_text("doc").wait_for()


def test_a_window_blocks_the_deletion_of_its_bucket_before_any_object_is_deleted(
    go, console, s3, bucket
):
    s3.put_object(Bucket=bucket, Key="doc")
    page = go(f"settings/{bucket}")
    call_api(page, console, "PUT", "restore-window", bucket=bucket, seconds=3600)
    control(page, "bucket.delete").click()
    dialog(page).get_by_text(text("bucket.delete.window")).wait_for()
    assert control(dialog(page), "delete").count() == 0


def test_a_version_under_legal_hold_cannot_be_deleted(go, s3, bucket):
    enable_versioning(s3, bucket)
    s3.put_object_lock_configuration(
        Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"}
    )
    s3.put_object(Bucket=bucket, Key="doc", ObjectLockLegalHoldStatus="ON")
    s3.put_object(Bucket=bucket, Key="doc")
    page = go(f"object/{bucket}/doc")
    control(page.locator(".versions"), "actions-for").click()
    control(page, "version.delete").click()
    dialog(page).get_by_text(text("hold.place.about")).wait_for()
    assert control(dialog(page), "delete").is_disabled()


def test_recent_deletions_restore_one_key_of_the_users_prefix(visit, page, console, s3, bucket):
    """The restore must not revert a longer key that starts with the deleted one."""
    call_api(page, console, "PUT", "restore-window", bucket=bucket, seconds=3600)
    for key in ("home/<b>a", "other"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"kept")
        s3.delete_object(Bucket=bucket, Key=key)
    s3.put_object(Bucket=bucket, Key="home/<b>a.bak", Body=b"later")
    user = visit(f"settings/{bucket}?tab=restore", READING + WRITING, "home/")
    rows = user.locator(".deletion")
    start = rows.get_by_role("button", name=f"{TEXTS['restore']}…")
    start.wait_for()
    assert rows.locator(".name").all_inner_texts() == ["home/<b>a"]
    start.click()
    restore_after_dry_run(user)
    assert content_of(s3, bucket, "home/<b>a") == b"kept"
    assert content_of(s3, bucket, "home/<b>a.bak") == b"later"
    user.get_by_text(text("deletions.none")).wait_for()


def test_only_root_is_offered_a_window_under_a_quota(visit, page, console, bucket):
    url, headers = f"{console.console_url}s3/{bucket}?quota", {"X-Objstore-Console": "1"}
    assert page.request.put(url, headers=headers, data=QUOTA).ok
    user = visit(f"settings/{bucket}?tab=restore", READING, more=["s3:PutBucketVersioning"])
    user.get_by_text(text("window.root")).wait_for()
    user.get_by_text(text("pitr.impossible")).wait_for()
    assert user.locator("main .button").count() == 0


def test_a_reader_is_offered_no_change(visit, console, s3, bucket):
    from playwright.sync_api import expect

    enable_versioning(s3, bucket)
    for key in ("doc", "doc", "gone"):
        s3.put_object(Bucket=bucket, Key=key)
    s3.delete_object(Bucket=bucket, Key="gone")
    page = visit(f"browse/{bucket}/?deleted=1", READING)
    page.get_by_text(text("read-only")).wait_for()
    wait_for_rows(page, ["doc", re.compile("gone")])
    assert control(page, "restore").or_(control(page, "upload")).count() == 0
    control(page, "actions-for", name="doc").click()
    offered = ["download", "copy-link", "copy-uri", "copy-command"]
    expect(page.get_by_role("menuitem")).to_have_text([text(key) for key in offered])

    page.goto(f"{console.console_url}#/object/{bucket}/doc")
    page.locator(".versions").wait_for()
    expect(page.locator("main .button:not(.bare)")).to_have_text([text(key) for key in offered[:2]])
    for tab in ("", *TABS):
        page.goto(f"{console.console_url}#/settings/{bucket}?tab={tab}")
        expect(page.locator("main a[aria-current]")).to_have_text(text(f"tab.{tab or 'general'}"))
        expect(page.locator("main [aria-busy=true]")).to_have_count(0)
        buttons = [text("feed.watch")] if tab == "changes" else []
        expect(page.locator("main .button")).to_have_text(buttons)
