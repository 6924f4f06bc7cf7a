"""The menu, the Overview and Snapshots pages, "My access keys" and the user list."""

from __future__ import annotations

import json

from objstore.cli.main import SECTIONS
from tests.console.conftest import sign_in
from tests.console.controls import text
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


def test_the_snapshots_page_summarizes_buckets_and_links_to_them(go, console, s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=bytes(2048))
    admin(console, f"buckets/{bucket}/snapshots", {"name": "before-deletion"})
    s3.delete_object(Bucket=bucket, Key="k")
    page = go(f"snapshots?find={bucket}")
    row = page.get_by_role("row").filter(has_text="1 snapshot").filter(has_text="2 KiB")
    row.get_by_role("link", name=bucket).click()
    page.get_by_text("before-deletion").wait_for()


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
    report = {"health": "healing", "problems": []}
    page.route("**/api/v1/health?*", lambda route: route.fulfill(json=report))
    for place, landmark in (("cluster", "find-key"), ("overview", "overview.connection")):
        go(place).get_by_role("heading", name=text(landmark)).wait_for()
        page.get_by_text(text("job.progress", percent=40, size="3 GiB")).wait_for()
        assert page.get_by_role("progressbar", name="Drive rebuild").get_attribute("value") == "40"
    page.locator(".figure", has_text="Healing").wait_for()
    job |= {"name": "move", "parts": [{"is_paused": True}]}
    problem = {"name": "unknown", "text": "the drives could not be checked", "nodes": []}
    report |= {"health": "unknown", "problems": [problem], "backup": {"finished": 10**12}}
    page.get_by_role("button", name="Refresh").click()
    page.get_by_role("listitem").filter(has_text="Rebalance").get_by_text("Paused").wait_for()
    page.locator(".figure", has_text="Unknown").wait_for()
    page.get_by_text("Last backup:").wait_for()
    page.get_by_role("link", name=problem["text"]).wait_for()


def test_overview_shows_capacity_alerts_and_axes(go, page, console, s3, bucket):
    """A source that fails to load must appear as an error, not as a healthy state."""
    grant = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    policy = {"Statement": {**grant, "Resource": f"arn:aws:s3:::{bucket}/*"}}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))
    history = {"step_s": 60, "since": POINTS[0]["at"], "points": POINTS, "node": ""}
    page.route("**/api/v1/metrics?*", lambda route: route.fulfill(json=history))
    go("overview").get_by_text("1 of 1 drive online.").wait_for()
    page.get_by_role("link", name="public:").wait_for()
    page.get_by_role("link", name="3 requests failed with a server error").wait_for()
    page.get_by_text("iB free").wait_for()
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
