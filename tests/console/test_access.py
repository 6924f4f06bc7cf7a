"""The console reports access truthfully, and its editors change only what the user changed."""

from __future__ import annotations

import json
import re
import subprocess

import pytest

from objstore.testing.ports import free_port, give_back
from tests.console.conftest import sign_in
from tests.console.test_people import status_of
from tests.kit.machines.legacy_policies import UNSUPPORTED_KEY, legacy_server

READS = re.compile(r"/api/v1/(may|may-iam|iam/(Get|List)\w+)$")
CORS = [
    {"ID": "site", "AllowedOrigins": ["https://a.example"], "AllowedMethods": ["GET"]},
    {"AllowedOrigins": ["*"], "AllowedMethods": ["POST"], "AllowedHeaders": ["x-a"]},
]


def statement(bucket, effect="Allow", action="s3:GetObject", suffix="/*", **more):
    resource = f"arn:aws:s3:::{bucket}{suffix}"
    return {"Effect": effect, "Action": action, "Resource": resource, **more}


def guard(bucket):
    return statement(bucket, "Deny", "s3:DeleteObject", Principal="*")


def stored(s3, bucket):
    return json.loads(s3.get_bucket_policy(Bucket=bucket)["Policy"])


def click(page, name):
    page.get_by_role("button", name=name).last.click()


def save(page):
    click(page, "Save")
    page.get_by_role("dialog").wait_for(state="detached")


@pytest.fixture
def iam(console):
    return console.client("iam")


@pytest.fixture
def configured(go, s3, iam, bucket):
    """Set everything that has an editor; return each editor's page, button and the request that loads it."""
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": guard(bucket)}))
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": CORS})
    s3.put_object(Bucket=bucket, Key="k", Body=b"", Tagging="a=1&b=")
    iam.create_policy(
        PolicyName=bucket, PolicyDocument=json.dumps({"Statement": statement(bucket)})
    )
    return (
        (f"settings/{bucket}", "Edit policy", r"bucket-access"),
        (f"settings/{bucket}", "Edit CORS", r"\?cors"),
        (f"settings/{bucket}", "Edit quota", r"\?quota"),
        (f"object/{bucket}/k", "Edit tags", r"[?&]tagging"),
        ("policies", bucket, r"GetPolicyVersion"),
    )


def open_editor(page, button):
    page.get_by_role("button", name=button, exact=True).click()


def test_saving_without_a_change_sends_nothing(go, page, configured):
    """An editor shows less than a document can hold, so writing back what it shows would lose the rest."""
    writes = []
    page.on(
        "request",
        lambda one: (
            one.method in {"GET", "HEAD"} or READS.search(one.url) or writes.append(one.url)
        ),
    )
    for place, button, _ in configured:
        open_editor(go(place), button)
        save(page)
    assert writes == []


def test_an_editor_whose_load_failed_cannot_save(go, page, bucket, configured):
    """A proxy's 404 does not mean that the setting is empty."""
    for place, button, load in (
        *configured,
        (f"settings/{bucket}", "Enable versioning", r"\?versioning"),
    ):
        page.route(re.compile(load), lambda route: route.fulfill(status=404, body="Not Found"))
        go(place).reload()
        if place == "policies":
            open_editor(page, button)
            button = "Save"  # noqa: PLW2901 - this editor loads inside its dialog
        page.get_by_role("alert").first.wait_for()
        assert page.get_by_role("button", name=button, exact=True).count() == 0
        page.unroute_all()
        page.keyboard.press("Escape")


def test_an_edit_changes_only_what_was_edited(go, s3, bucket, configured):
    """A single statement, a large number and other CORS rules all have to survive."""
    page = go(f"settings/{bucket}")
    open_editor(page, "Edit policy")
    page.get_by_label("JSON").fill('{"Statement": [null, {"Action": [1], "Principal": null}]}')
    click(page, "Save")
    page.get_by_role("alert").filter(has_text="Statement[0]").wait_for()
    edited = guard(bucket) | {"Condition": {"NumericLessThan": {"aws:EpochTime": 2**63 + 1}}}
    page.get_by_label("JSON").fill("\n" + json.dumps({"Statement": edited}))
    save(page)
    assert stored(s3, bucket) == {"Statement": edited}
    open_editor(page, "Edit policy")
    assert json.loads(page.get_by_label("JSON").input_value()) == {"Statement": edited}
    click(page, "Cancel")
    open_editor(page, "Edit CORS")
    page.get_by_role("textbox").first.fill("https://b.example")
    save(page)
    changed = [CORS[0] | {"AllowedOrigins": ["https://b.example"]}, CORS[1]]
    assert s3.get_bucket_cors(Bucket=bucket)["CORSRules"] == changed


def test_a_rejected_edit_keeps_all_policy_versions(go, iam, bucket):
    """A managed policy has at most five versions; the oldest makes way only for a text that is accepted."""
    text = json.dumps({"Statement": statement(bucket)})
    arn = iam.create_policy(PolicyName=bucket, PolicyDocument=text)["Policy"]["Arn"]
    for _ in range(4):
        iam.create_policy_version(PolicyArn=arn, PolicyDocument=text, SetAsDefault=True)

    def versions():
        return [one["VersionId"] for one in iam.list_policy_versions(PolicyArn=arn)["Versions"]]

    page = go("policies")
    open_editor(page, bucket)
    page.get_by_label("JSON").fill(text.replace("Allow", "Alow"))
    click(page, "Save")
    page.get_by_role("alert").filter(has_text="Statement[0].Effect").wait_for()
    assert versions() == ["v5", "v4", "v3", "v2", "v1"]
    page.get_by_label("JSON").fill(text.replace("Allow", "Deny"))
    save(page)
    assert versions() == ["v6", "v5", "v4", "v3", "v2"]


def test_make_private_ends_all_anonymous_access(go, console, s3, bucket):
    """Statements, the bucket ACL and object ACLs each make a bucket public; the Deny is unrelated and stays."""
    rules = {"Rules": [{"ObjectOwnership": "BucketOwnerPreferred"}]}
    s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls=rules)
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    s3.put_object(Bucket=bucket, Key="by-acl", Body=b"", ACL="public-read")
    s3.put_object(Bucket=bucket, Key="pub/k", Body=b"")
    public = statement(bucket, action="s3:Get*", suffix="/pub/*", Principal={"AWS": ["*"]})
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [public, guard(bucket)]}))
    urls = [f"{console.endpoint_url}/{bucket}{key}" for key in ("", "/by-acl", "/pub/k")]
    assert list(map(status_of, urls)) == [200] * 3
    page = go(f"settings/{bucket}")
    page.get_by_text("Statement[0] of the bucket policy").wait_for()
    click(page, "Make private")
    page.get_by_text("The bucket is now private").wait_for()
    assert list(map(status_of, urls)) == [403] * 3
    assert stored(s3, bucket) == {"Statement": [guard(bucket)]}
    click(page, "Make public")
    page.get_by_role("dialog").get_by_role("button", name="Make public").click()
    page.get_by_text("This bucket is public").wait_for()
    assert list(map(status_of, urls)) == [403, 200, 200]
    click(page, "Make private")
    page.get_by_text("This bucket is public").wait_for(state="detached")
    click(page, "Undo")
    page.get_by_text("This bucket is public").wait_for()


def test_make_private_says_what_remains(stranger, console, s3, iam, bucket):
    """A user who may not change the policy must not be told that the bucket is private."""
    listing = statement(bucket, action="s3:ListBucket", suffix="", Principal="*")
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": listing}))
    iam.create_user(UserName=bucket)
    iam.attach_user_policy(
        UserName=bucket, PolicyArn="arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess"
    )
    key = iam.create_access_key(UserName=bucket)["AccessKey"]
    sign_in(stranger, console, key["AccessKeyId"], key["SecretAccessKey"])
    stranger.get_by_role("link", name=bucket).wait_for()
    stranger.goto(f"{console.console_url}#/settings/{bucket}")
    stranger.get_by_text("To change this, you need s3:PutBucketPolicy").wait_for()
    assert stranger.get_by_role("button", name="Make private").count() == 0

    ownership = {"Rules": [{"ObjectOwnership": "BucketOwnerPreferred"}]}
    s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls=ownership)
    blocking = statement(bucket, action="s3:PutBucketPublicAccessBlock", suffix="")
    document = json.dumps({"Statement": blocking})
    iam.put_user_policy(UserName=bucket, PolicyName="block", PolicyDocument=document)
    stranger.reload()
    click(stranger, "Make private")
    stranger.get_by_text(
        re.compile("not private. Remaining access: Anyone.*list objects")
    ).wait_for()


def test_a_custom_policy_is_told_from_the_built_in_one(go, iam, bucket):
    """Both are named `readwrite`, and the built-in one grants every bucket."""
    document = json.dumps({"Statement": statement(bucket)})
    arn = iam.create_policy(PolicyName="readwrite", PolicyDocument=document)["Policy"]["Arn"]
    iam.create_user(UserName=bucket)
    iam.create_group(GroupName=bucket)
    for place in ("group", "person"):
        assert iam.list_attached_user_policies(UserName=bucket)["AttachedPolicies"] == []
        page = go(f"{place}/{bucket}")
        page.get_by_text("No policies are attached").wait_for()
        click(page, "Add permissions")
        page.get_by_label("Permissions", exact=True).select_option(
            label="Attach policy: readwrite (custom)"
        )
        save(page)
        page.locator(".right").filter(has_text="readwrite Custom").wait_for()
    holders = iam.list_entities_for_policy(PolicyArn=arn)
    assert len(holders["PolicyUsers"]) == len(holders["PolicyGroups"]) == 1


def test_a_failed_user_creation_leaves_nothing(go, page, iam, bucket):
    """Otherwise the second attempt fails because the user exists."""
    page.route("**/CreateAccessKey", lambda route: route.fulfill(status=503, body=""), times=1)
    go("people").get_by_role("button", name="Create user").first.click()
    form = page.get_by_role("dialog", name="Create user")
    form.get_by_label("Name").fill(bucket)
    form.get_by_label("Bucket").fill(bucket)
    form.get_by_role("button", name="Create").click()
    form.get_by_role("alert").wait_for()
    assert bucket not in [user["UserName"] for user in iam.list_users(MaxItems=1000)["Users"]]
    form.get_by_role("button", name="Create").click()
    page.get_by_role("dialog", name="Access key for").wait_for()


def test_listings_follow_every_page(go, page, s3, bucket):
    """The server is made to return one row per page."""
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    for key in ("k", "k", "k", "k2"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"")
        s3.create_multipart_upload(Bucket=bucket, Key=f"a +{key}")

    def shorten(route):
        url = route.request.url.replace("max-keys=200", "max-keys=1")
        route.continue_(url=url + ("&max-uploads=1" if "?uploads" in url else ""))

    page.route(re.compile(r"\?(uploads|versions)"), shorten)
    go(f"settings/{bucket}").get_by_text(re.compile(r"^4 incomplete")).wait_for()
    rows = go(f"object/{bucket}/k").locator(".versions tbody tr")
    rows.first.wait_for()
    assert rows.count() == 3


def test_a_copied_command_has_no_control_characters(go, bucket):
    """It is pasted into a terminal, and must still name the exact key."""
    key = "it's\\\x1b[2J\n\u202ea"
    word = go("buckets").evaluate(
        """async (key) => {
          const main = document.querySelector("script[type=module]").src;
          return (await import(new URL("commands.js", main))).shellWord(key);
        }""",
        key,
    )
    assert word.isprintable()
    assert subprocess.check_output(["bash", "-c", f"printf %s {word}"]).decode() == key


def test_unsupported_parts_are_shown_beside_each_policy(stranger, tmp_path):
    """A condition that is never evaluated looks like protection."""
    port = free_port()
    environment = {"OBJSTORE_CONSOLE_ADDRESS": f"127.0.0.1:{port}"}
    with legacy_server(tmp_path, environment=environment) as server:
        server.console_url = f"http://127.0.0.1:{port}/"
        sign_in(stranger, server)
        stranger.get_by_role("link", name="Policies").click()
        stranger.get_by_text("Trust policy of").wait_for()
        assert stranger.get_by_text(UNSUPPORTED_KEY).count() == 4
        for place in ("settings/old", "person/old", "group/old"):
            stranger.goto(f"{server.console_url}#/{place}")
            stranger.reload()
            stranger.get_by_text(UNSUPPORTED_KEY).wait_for()
    give_back(port)
