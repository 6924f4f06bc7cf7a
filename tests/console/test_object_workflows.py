"""Object workflows in the browser: moves, bulk operations, previews, share links and expired sessions."""

from __future__ import annotations

import json
import re
import zipfile
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from http.client import HTTPConnection
from urllib.parse import urlsplit

from tests.console.conftest import watched
from tests.console.controls import TEXTS, control, submit, text, wait_for_toast
from tests.kit.clients.actor import S3, allow, deny, policy
from tests.kit.clients.issuer import running_issuer

CLIPBOARD = ["clipboard-read", "clipboard-write"]
GIF = bytes.fromhex("47494638396101000100800000000000ffffff2c00000000010001000002024401003b")
ATTRIBUTES = {
    "ACL": "public-read",
    "StorageClass": "REDUCED_REDUNDANCY",
    "WebsiteRedirectLocation": "/elsewhere",
    "CacheControl": "no-cache",
    "Metadata": {"city": "Bern"},
    "Tagging": "a=b",
}


def put(s3, bucket, *keys):
    """Store objects whose content is their key."""
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda key: s3.put_object(Bucket=bucket, Key=key, Body=key.encode()), keys))


def keys_of(s3, bucket):
    """Return the keys in a bucket."""
    return {row["Key"] for row in s3.list_objects_v2(Bucket=bucket).get("Contents", [])}


def attributes_of(s3, bucket, key):
    """Return the attributes that a copy must keep."""
    head = s3.head_object(Bucket=bucket, Key=key)
    grants = s3.get_object_acl(Bucket=bucket, Key=key)["Grants"]
    return (
        {name: head.get(name) for name in ATTRIBUTES},
        sorted(json.dumps(grant, sort_keys=True) for grant in grants),
        s3.get_object_tagging(Bucket=bucket, Key=key)["TagSet"],
    )


def downloaded(page, button):
    """Click a button and return the path of the download."""
    with page.expect_download() as download:
        button.click()
    return download.value.path()


def status_of(url):
    """Return the status of a GET request without credentials."""
    parts = urlsplit(url)
    connection = HTTPConnection(parts.netloc, timeout=60)
    try:
        connection.request("GET", f"{parts.path}?{parts.query}")
        return connection.getresponse().status
    finally:
        connection.close()


def copied_link(page):
    """Wait for the notice of a new share link and return the link."""
    control(page, "share.change").wait_for()
    return page.evaluate("navigator.clipboard.readText()")


def enter_keys(page, access_key, secret_key):
    """Submit the sign-in form."""
    page.fill("[autocomplete=username]", access_key)
    page.fill("[type=password]", secret_key)
    page.press("[type=password]", "Enter")


def test_move_and_rename_keep_objects_visible(go, s3, bucket):
    """An object moves into a folder under its own name, and one named like its folder can be recovered."""
    ownership = {"Rules": [{"ObjectOwnership": "BucketOwnerPreferred"}]}
    s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls=ownership)
    put(s3, bucket, "archive/")
    s3.put_object(Bucket=bucket, Key="report.pdf", **ATTRIBUTES)
    before = attributes_of(s3, bucket, "report.pdf")
    page = go(f"browse/{bucket}")
    control(page, "actions-for", name="report.pdf").click()
    control(page, "move.open").click()
    submit(page, "move.name", "archive/")
    wait_for_toast(page, "moved", count=1)
    assert attributes_of(s3, bucket, "archive/report.pdf") == before
    go(f"browse/{bucket}/archive/").get_by_text(text("folder.object")).wait_for()
    control(page, "actions-for", name="archive/").click()
    control(page, "rename").click()
    submit(page, "rename.name", "found.txt")
    wait_for_toast(page, "renamed")
    assert keys_of(s3, bucket) == {"archive/report.pdf", "found.txt"}
    put(s3, bucket, "archive/later")
    control(page, "reload").click()
    page.get_by_role("link", name="later").wait_for()

    # While versioning is suspended, restore and delete destroy the null version and must say so.
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=bucket, Key="doc", Body=b"first", **ATTRIBUTES)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Suspended"})
    put(s3, bucket, "doc")
    now = datetime.now(UTC)  # noqa: TID251 - the server uses the real time
    dialog = go(f"browse/{bucket}/?at={now:%Y-%m-%dT%H:%M:%S.%f}Z").get_by_role("dialog")
    page.get_by_role("button", name=text("past.restore")).click()
    dialog.get_by_text(text("pitr.inexact")).wait_for()
    control(dialog, "cancel").click()
    control(go(f"object/{bucket}/doc").locator(".versions"), "actions-for").click()
    control(page, "version.restore").click()
    dialog.get_by_text(text("restore.suspended")).wait_for()
    assert s3.get_object(Bucket=bucket, Key="doc")["Body"].read() == b"doc"
    control(dialog, "restore").click()
    dialog.wait_for(state="detached")
    assert s3.get_object(Bucket=bucket, Key="doc")["Body"].read() == b"first"
    assert attributes_of(s3, bucket, "doc") == before
    control(page, "delete").click()
    dialog.get_by_text(text("delete.Suspended")).wait_for()


def test_select_everything_means_the_matches(go, s3, bucket):
    """Download and Delete must apply the search to the rows that are not shown."""
    matches = [f"logs/{number}.tmp" for number in range(203)]
    put(s3, bucket, "logs/keep.txt", *matches)
    page = go(f"browse/{bucket}/?has=TMP")
    page.get_by_text(text("search.shown", count=200, total=203)).wait_for()
    control(page, "select.all").click()
    bar = page.locator(".selection")
    control(bar, "select.everything").click()
    with zipfile.ZipFile(downloaded(page, control(bar, "download"))) as archive:
        assert archive.namelist() == sorted(matches)
    control(bar, "delete").click()
    submit(page, "type-name", bucket)
    wait_for_toast(page, "deleted", count=203)
    assert keys_of(s3, bucket) == {"logs/keep.txt"}


def test_the_object_page(browser, cookies, console, s3, bucket):
    """Previews, metadata, addresses and share links, in the dark theme."""
    metadata = {"city": "=?UTF-8?B?WsO8cmljaCAxMDAlX2E=?=", "tab": "=?UTF-8?B?w7wBYg==?="}
    s3.put_object(Bucket=bucket, Key="a//big.log", Body=b"line\n" * 500_000, Metadata=metadata)
    s3.put_object(Bucket=bucket, Key="a/../dot.gif", Body=GIF)
    options = {"storage_state": cookies, "permissions": CLIPBOARD, "color_scheme": "dark"}
    with watched(browser, **options) as page:
        page.goto(f"{console.console_url}#/object/{bucket}/a//big.log")
        page.get_by_text(text("preview.partial")).wait_for()
        assert page.locator(".preview pre").text_content() == ("line\n" * 60_000)[: 256 * 1024]
        page.get_by_text("Zürich 100%_a").wait_for()
        page.get_by_text("ü\\u0001b").wait_for()
        control(page, "copy.of", name=TEXTS["fact.uri"]).click()
        wait_for_toast(page, "copied")
        assert page.evaluate("navigator.clipboard.readText()") == f"s3://{bucket}/a//big.log"
        page.goto(f"{console.console_url}#/object/{bucket}/a/../dot.gif")
        page.locator(".preview img").evaluate("image => image.decode()")
        assert downloaded(page, control(page, "download")).read_bytes() == GIF

        control(page, "copy-link").click()
        first = copied_link(page)
        control(page, "share.change").click()
        page.get_by_role("dialog").get_by_text(first).wait_for()
        control(page, "cancel").click()
        assert status_of(first) == 200
        control(page, "copy-link").click()
        second = copied_link(page)
        control(page, "share.change").click()
        control(page.get_by_role("dialog"), "copy-link").click()
        page.get_by_role("dialog").wait_for(state="detached")
        assert [status_of(link) for link in (first, second, copied_link(page))] == [200, 403, 200]


def test_a_user_with_a_narrow_policy(stranger, console, s3, bucket):
    """The user reaches its prefix, and bulk operations name what they could not do."""
    put(s3, bucket, "home/eve/a\nb", "home/eve/closed", "home/eve/z", "home/bob/a")
    s3.put_object(Bucket=bucket, Key="home/eve/empty/")
    home, prefix = f"{S3}{bucket}/home/eve/", {"StringLike": {"s3:prefix": "home/eve/*"}}
    document = policy(
        allow("s3:ListBucket", S3 + bucket, Condition=prefix),
        allow(["s3:GetObject", "s3:DeleteObject"], f"{home}*"),
        allow("s3:PutObject", f"{home}*.jpg"),
        deny("s3:*", f"{home}closed"),
    )
    iam, page = console.client("iam"), stranger
    iam.create_user(UserName=bucket)
    iam.put_user_policy(UserName=bucket, PolicyName="own", PolicyDocument=document)
    key = iam.create_access_key(UserName=bucket)["AccessKey"]
    page.goto(f"{console.console_url}#/buckets")
    enter_keys(page, key["AccessKeyId"], key["SecretAccessKey"])
    page.get_by_role("link", name=bucket).click()
    control(page, "select.all").click()
    control(page, "folder.new").wait_for(state="detached")  # the permissions have loaded
    assert control(page, "upload").is_visible()
    tags = {"TagSet": [{"Key": "a", "Value": "b"}]}
    s3.put_object_tagging(Bucket=bucket, Key="home/eve/z", Tagging=tags)
    control(page, "actions-for", name="z").click()
    control(page, "rename").click()
    submit(page, "rename.name", "z.txt")
    page.get_by_text(text("error.needs", action="s3:PutObject")).wait_for()
    submit(page, "rename.name", "z.jpg")
    page.get_by_text("s3:GetObjectTagging, s3:PutObjectTagging").wait_for()
    control(page, "cancel").click()
    control(page, "select.all").check()
    bar = page.locator(".selection")
    with zipfile.ZipFile(downloaded(page, control(bar, "download"))) as archive:
        assert archive.namelist() == ["a_b", "z", "empty/", "OMITTED-OBJECTS.txt"]
    wait_for_toast(page, "zip.omitted", count=1)
    control(bar, "delete").click()
    page.get_by_text(text("delete.Unknown")).wait_for()
    control(page.get_by_role("dialog"), "delete").click()
    denial = TEXTS["error.needs"].format(action="s3:DeleteObject")
    page.get_by_role("alert").get_by_text(text("incomplete", count=1, message=denial)).wait_for()
    assert keys_of(s3, bucket) == {"home/eve/closed", "home/bob/a"}
    iam.delete_access_key(UserName=bucket, AccessKeyId=key["AccessKeyId"])
    iam.delete_user_policy(UserName=bucket, PolicyName="own")
    iam.delete_user(UserName=bucket)


def test_an_sso_user_shares_and_signs_in_again(browser, console, s3, bucket):
    """An SSO user has no access key to fall back on."""
    put(s3, bucket, "a.txt", "b.txt", "c.txt")
    iam = console.client("iam")
    with running_issuer() as issuer, watched(browser, permissions=CLIPBOARD) as page:
        provider = iam.create_open_id_connect_provider(
            Url=issuer.url, ClientIDList=["objstore"], Tags=[{"Key": "console", "Value": "SSO"}]
        )["OpenIDConnectProviderArn"]
        trust = allow("sts:AssumeRoleWithWebIdentity", None, Principal={"Federated": provider})
        iam.create_role(RoleName=bucket, AssumeRolePolicyDocument=policy(trust))
        reads = policy(allow(["s3:Get*", "s3:List*"]))
        iam.put_role_policy(RoleName=bucket, PolicyName="own", PolicyDocument=reads)
        page.goto(f"{console.console_url}#/object/{bucket}/a.txt")
        control(page, "sign-in.with", name="SSO").click()
        control(page, "copy-link").click()
        link = copied_link(page)
        assert status_of(link) == 200

        page.context.clear_cookies()
        page.goto(f"{console.console_url}#/object/{bucket}/b.txt")
        control(page.get_by_role("dialog"), "sign-in.with", name="SSO").click()
        page.locator(".preview").get_by_text("b.txt").wait_for()

        page.context.clear_cookies()
        page.goto(f"{console.console_url}#/object/{bucket}/c.txt")
        page.locator("main .failure").get_by_text(text("error.SessionEnded")).first.wait_for()
        enter_keys(page, console.access_key, console.secret_key)
        page.locator(".preview").get_by_text("c.txt").wait_for()
    iam.delete_open_id_connect_provider(OpenIDConnectProviderArn=provider)
    iam.delete_role_policy(RoleName=bucket, PolicyName="own")
    iam.delete_role(RoleName=bucket)
    assert status_of(link) == 403


def test_a_proxy_path_without_a_slash(stranger, console):
    """A proxy that maps `/ui` to the console without redirecting would otherwise show a blank page."""

    def proxy(route):
        route.fulfill(response=route.fetch(url=route.request.url.replace("/ui", "/", 1)))

    stranger.route(re.compile("/ui($|/)"), proxy)
    stranger.route(f"{console.console_url}assets/**", lambda route: route.abort())
    stranger.goto(f"{console.console_url}ui#/shares", wait_until="commit")
    stranger.locator("[type=password]").wait_for()
    assert stranger.url == f"{console.console_url}ui/#/shares"
    stranger.unroute_all(behavior="ignoreErrors")
