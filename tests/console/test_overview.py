"""The menu, the Overview and Snapshots pages, "My access keys" and the user list."""

from __future__ import annotations

import json

import msgspec
import pytest

from objstore.cli.main import SECTIONS
from objstore.health.report import SummarySentence
from tests.console.conftest import root_cookies, running_console, sign_in, watched
from tests.console.controls import control, text, wait_for_rows
from tests.console.test_appearance import COVERED_CONTROLS
from tests.kit.clients.bucket_replication import admin

MINUTE = {"errors": 1, "seconds": 1, "bytes_out": 0, "used_bytes": 1, "free_bytes": 1}
POINTS = [
    {**MINUTE, "at": f"2026-01-01T12:0{minute}:00Z", "requests": 420, "bytes_in": 60 * 3_000_000}
    for minute in range(3)
]


def test_the_menu_has_the_groups_of_the_help_and_distinct_icons(go):
    menu = go("overview").get_by_role("navigation", name="Menu")
    menu.get_by_role("list", name="Maintenance").get_by_role("link", name="Scrub").wait_for()
    groups = [name for name in SECTIONS if name != "Migrate from MinIO"]  # That one has no pages.
    assert menu.get_by_role("heading").all_inner_texts() == groups
    drawings = menu.locator("li path").evaluate_all(
        "paths => paths.map((path) => path.getAttribute('d'))"
    )
    assert len({*drawings} - {None}) == menu.get_by_role("listitem").count()


@pytest.mark.parametrize("language", ["en-GB", "zh-CN"])
def test_the_menu_fits_a_laptop(browser, console, cookies, language):
    """The heights are those that a browser leaves of screens of 1366x768 and 1280x720."""
    with watched(browser, storage_state=cookies, locale=language) as page:
        page.goto(console.console_url)
        page.locator("nav a[href$=scrub]").wait_for()
        laptops = (1366, 650), (1280, 600), (1280, 720), (1366, 768), (1600, 941)
        for width, height in (*laptops, (1280, 624), (1920, 1041)):
            page.set_viewport_size({"width": width, "height": height})
            assert page.evaluate(COVERED_CONTROLS, "nav :is(li a, .nav-foot button)") == [], height
            assert page.locator(".nav-groups").evaluate("(e) => e.scrollHeight <= e.clientHeight")


def test_buckets_are_sorted_by_size(go, s3, bucket):
    names = [f"{bucket}-{number}" for number in range(3)]
    for name, size in zip(names, (20, 30, 10), strict=True):
        s3.create_bucket(Bucket=name)
        s3.put_object(Bucket=name, Key="k", Body=bytes(size))
    page = go(f"buckets?find={bucket}-")
    page.get_by_text(text("bucket.size.about")).wait_for()
    for column, order in (("size", (1, 0, 2)), ("size", (2, 0, 1)), ("name", (0, 1, 2))):
        control(page, column).click()
        wait_for_rows(page, [names[at] for at in order])


def test_a_limited_user_is_offered_only_what_is_allowed(stranger, console, s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    for size in (3072, 1024):
        s3.put_object(Bucket=bucket, Key="k", Body=bytes(size))
    iam, arn = console.client("iam"), f"arn:aws:s3:::{bucket}"
    statements = [
        {"Effect": "Allow", "Action": ["s3:ListBucket*", "s3:CreateBucket"], "Resource": f"{arn}*"},
        {"Effect": "Deny", "Action": "s3:ListBucket", "NotResource": arn},
    ]

    def put_policy():
        document = json.dumps({"Statement": statements})
        iam.put_user_policy(UserName=bucket, PolicyName="p", PolicyDocument=document)

    iam.create_user(UserName=bucket)
    put_policy()
    key = iam.create_access_key(UserName=bucket)["AccessKey"]
    sign_in(stranger, console, key["AccessKeyId"], key["SecretAccessKey"])
    control(stranger, "actions-for", name=bucket).click()
    stranger.get_by_role("menuitem", name="Snapshots").wait_for()
    assert control(stranger, "bucket.delete").count() == 0
    control(stranger, "bucket.create").click()
    stranger.get_by_role("dialog").get_by_label("Name").fill("of-somebody-else")
    stranger.get_by_text(text("bucket.create.denied")).wait_for()
    stranger.get_by_role("dialog").get_by_label("Name").fill(f"{bucket}-2")
    stranger.get_by_text(text("lock.enable")).first.click()
    stranger.get_by_text(text("lock.create.denied")).wait_for()
    stranger.keyboard.press("Escape")
    control(stranger, "nav.overview").click()
    row = stranger.get_by_role("listitem").filter(has_text=text("space.noncurrent"))
    row.get_by_text("3 KiB").wait_for()
    stranger.get_by_text(text("attention.none.partial")).wait_for()
    assert stranger.get_by_text(text("space.trash")).count() == 0

    statements.append({"Effect": "Allow", "Action": "objstore:GetCluster", "Resource": "*"})
    put_policy()
    stranger.reload()
    control(stranger, "nav.cluster").click()
    stranger.get_by_role("heading", name=text("tolerance.title")).wait_for()
    assert control(stranger, "find-key.run").count() == 0


def test_the_snapshots_page_summarizes_buckets_and_links_to_them(go, console, s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=bytes(2048))
    admin(console, f"buckets/{bucket}/snapshots", {"name": "before-deletion"})
    s3.delete_object(Bucket=bucket, Key="k")
    page = go(f"snapshots?find={bucket}")
    row = page.get_by_role("row").filter(has_text="1 snapshot").filter(has_text="2 KiB")
    row.get_by_role("link", name=bucket).click()
    page.get_by_text("before-deletion").wait_for()


def sentence(key, **values):
    return msgspec.to_builtins(SummarySentence(key, **values))


def test_the_summary_is_translated_from_the_keys_that_the_server_sends(go, page):
    go("overview").get_by_text("Requests: Reads and writes work.").wait_for()
    page.get_by_text("Redundancy: If 1 drive fails, data can be lost.").wait_for()
    report = {"health": "degraded", "problems": [], "nodes": [], "fault_tolerance": None}
    report["summary"] = {
        "requests": [sentence("requests.of-a-later-release")],
        "redundancy": [sentence("loss.survived", counts={"drives": 2}, is_additional=True)],
        "next_step": [sentence("step.majority", nodes=("a:1", "b:1")), sentence("step.space")],
    }
    page.route("**/api/v1/health?*", lambda route: route.fulfill(json=report))
    page.get_by_role("button", name="Refresh").click()
    page.get_by_text("The store survives the loss of 2 more drives.").wait_for()
    page.get_by_text("--without a:1 --without b:1 --dry-run`. Delete objects").wait_for()
    assert not page.get_by_text("Requests:").count()
    del report["summary"]  # A node of release 0.5.0 sends none.
    report["health"] = "healing"
    page.get_by_role("button", name="Refresh").click()
    page.locator(".figure", has_text="Healing").wait_for()
    assert not page.get_by_text("Redundancy:").count()


def test_a_rebuild_shows_its_progress_and_is_not_called_healthy(go, page):
    """The shared server has one drive and cannot rebuild, so the job's status is added to its response."""
    progress = {"is_counting": False, "percent": 40, "bytes_left": 3 * 2**30, "left_s": 120}
    job = {
        "name": "rebuild",
        "is_running": True,
        "left": 1000,
        "done": 8000,
        "error": "",
        "progress": progress,
    }
    activity = {"jobs": [job], "other_jobs": [], "silent": []}
    page.route("**/api/v1/activity", lambda route: route.fulfill(json=activity))
    report = {"health": "healing", "problems": [], "nodes": [], "fault_tolerance": None}
    report["summary"] = {"requests": [], "redundancy": [], "next_step": [sentence("step.healing")]}
    page.route("**/api/v1/health?*", lambda route: route.fulfill(json=report))
    for place, landmark in (("cluster", "find-key"), ("overview", "overview.connection")):
        go(place).get_by_role("heading", name=text(landmark)).wait_for()
        page.get_by_text(text("job.progress", percent=40, size="3 GiB")).wait_for()
        assert page.get_by_role("progressbar", name="Drive rebuild").get_attribute("value") == "40"
    page.locator(".figure", has_text="Healing").wait_for()
    page.get_by_text(text("summary.step.healing")).wait_for()
    job |= {"name": "move", "parts": [{"is_paused": True}]}
    problem = {"name": "unknown", "text": "the drives could not be checked", "nodes": []}
    report |= {"health": "unknown", "problems": [problem], "backup": {"finished": 10**12}}
    page.get_by_role("button", name="Refresh").click()
    page.get_by_role("listitem").filter(has_text="Rebalance").get_by_text("Paused").wait_for()
    page.locator(".figure", has_text="Unknown").wait_for()
    page.get_by_text("Last backup:").wait_for()
    page.get_by_role("link", name=problem["text"]).wait_for()


def test_a_store_with_a_catalog_drive_says_that_it_depends_on_both_drives(browser, tmp_path):
    with (
        running_console(OBJSTORE_CATALOG_DIRS=str(tmp_path / "ssd")) as server,
        watched(browser, storage_state=root_cookies(browser, server)) as page,
    ):
        page.goto(f"{server.console_url}#/overview")
        page.get_by_role("link", name=text("drives.both")).click()
        cell = page.get_by_role("listitem").filter(has_text=text("drive.catalog", number=1))
        cell.get_by_text(str(tmp_path / "ssd")).wait_for()
        page.get_by_role("columnheader", name=text("tolerance.catalog-drives")).wait_for()
        assert page.get_by_text(text("drives.both")).count() == 1


def test_overview_shows_capacity_alerts_and_axes(go, page, console, s3, bucket):
    """A source that fails to load must appear as an error, not as a healthy state."""
    grant = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    policy = {"Statement": {**grant, "Resource": f"arn:aws:s3:::{bucket}/*"}}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))
    history = {"step_s": 60, "since": POINTS[0]["at"], "points": POINTS, "node": ""}
    page.route("**/api/v1/metrics?*", lambda route: route.fulfill(json=history))
    go("overview").get_by_text("1 of 1 drive online.").wait_for()
    page.get_by_text("Reads and writes work.").wait_for()
    page.get_by_text("If 1 drive fails, data can be lost.").wait_for()
    page.get_by_role("link", name="public:").wait_for()
    page.get_by_role("link", name="3 requests failed with a server error").wait_for()
    page.get_by_text(text("space.available.about")).wait_for()
    page.get_by_role("listitem").filter(has_text="Trash").get_by_text("kept for").wait_for()
    page.get_by_text(console.endpoint_url).wait_for()
    assert [axis.split("\n") for axis in page.locator(".chart-axis").all_inner_texts()] == [
        ["0/s", "2/s", "4/s", "6/s", "8/s"],
        ["0 B/s", "1 MiB/s", "2 MiB/s", "3 MiB/s"],
    ]
    page.route("**/api/v1/activity", lambda route: route.fulfill(status=502, body=""))
    page.get_by_role("button", name="Refresh").click()
    page.get_by_role("alert").get_by_text("HTTP 502").wait_for()


def test_a_user_manages_own_keys_once_allowed(go, stranger, console, s3, bucket):
    """The preset must not give access to the keys of other users."""
    s3.put_object(Bucket=bucket, Key="k", Body=bytes(2048))
    iam, name = console.client("iam"), f"a-{bucket}"
    iam.create_user(UserName=name, Path="/team/")
    iam.create_user(UserName=f"other-{name}")
    iam.create_group(GroupName=f"group-{bucket}")
    iam.add_user_to_group(GroupName=f"group-{bucket}", UserName=name)
    grant = {"Effect": "Allow", "Action": "s3:ListBucket", "Resource": f"arn:aws:s3:::{bucket}"}
    # Other tests leave publicly listable buckets on this server.
    others = {"Effect": "Deny", "Action": "s3:ListBucket", "NotResource": grant["Resource"]}
    document = json.dumps({"Statement": [grant, others]})
    iam.put_user_policy(UserName=name, PolicyName="list", PolicyDocument=document)
    first = iam.create_access_key(UserName=name)["AccessKey"]
    sign_in(stranger, console, first["AccessKeyId"], first["SecretAccessKey"])
    stranger.get_by_role("link", name="Overview").click()
    stranger.get_by_text("Data in the buckets you can list").wait_for()
    stranger.get_by_text("1 object in 1 bucket").wait_for()
    groups = stranger.get_by_role("navigation", name="Menu").get_by_role("heading")
    assert groups.all_inner_texts() == ["Run", "Buckets", "Access", "Protection"]
    stranger.get_by_role("link", name="Snapshots").click()
    stranger.get_by_role("row").filter(has_text=bucket).get_by_text("Access denied").wait_for()
    stranger.get_by_role("link", name="My access keys").click()
    stranger.get_by_text("Ask your administrator").wait_for()

    page = go(f"person/{name}")
    page.get_by_role("button", name="Add permissions").click()
    page.get_by_label("Permissions", exact=True).select_option(label="Manage own access keys")
    page.get_by_role("button", name="Save").click()
    page.get_by_text("own-access-keys").wait_for()

    stranger.reload()
    stranger.get_by_text("Used by this session").wait_for()
    stranger.get_by_role("button", name="Create access key").click()
    dialog = stranger.get_by_role("dialog")
    dialog.get_by_role("button", name="Create").click()
    stranger.get_by_role("dialog", name="Create access key").wait_for(state="detached")
    second = dialog.locator(".secret code").first.inner_text()
    dialog.get_by_role("button", name="Close").first.click()

    def choose(action):
        stranger.get_by_role("button", name=f"Actions for {second}").click()
        stranger.get_by_role("menuitem", name=action).click()
        dialog.get_by_role("button", name=action).click()
        dialog.wait_for(state="detached")

    choose("Deactivate")
    row = go(f"people?find={name}").get_by_role("row").filter(has_text="own-access-keys")
    row.wait_for()
    assert row.get_by_role("cell").all_inner_texts()[:3] == [
        *("list, own-access-keys", f"group-{bucket}", "1 active, 1 inactive")
    ]
    choose("Delete")
    keys = iam.list_access_keys(UserName=name)["AccessKeyMetadata"]
    assert [key["AccessKeyId"] for key in keys] == [first["AccessKeyId"]]
    other = iam.get_user(UserName=f"other-{name}")["User"]["Arn"]
    results = iam.simulate_principal_policy(
        PolicySourceArn=iam.get_user(UserName=name)["User"]["Arn"],
        ActionNames=["iam:CreateAccessKey"],
        ResourceArns=[other],
    )["EvaluationResults"]
    assert results[0]["EvalDecision"] == "implicitDeny"
