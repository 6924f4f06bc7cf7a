"""The page of the busiest tenants and buckets, and of the rate limits."""

from __future__ import annotations

from tests.console.controls import choose, control, dialog, field, finish, text
from tests.kit.waiting import wait_until


def test_a_busy_bucket_is_shown_and_limited(go, s3, bucket):
    page = go("load")
    row = page.get_by_role("table", name=text("load.buckets")).get_by_role("row", name=bucket)
    wait_until(lambda: s3.put_object(Bucket=bucket, Key="k") and row.count(), "the bucket's row")

    control(page, "limit.add").click()
    field(page, "name").fill(bucket)
    field(page, "load.requests").fill("0")
    dialog(page).get_by_text(text("limit.requests.bad")).wait_for()
    field(page, "load.requests").fill("250")
    control(dialog(page), "save").click()
    dialog(page).get_by_text(text("error.NoSuchEntity")).wait_for()
    field(page, "limit.kind").select_option("bucket")
    finish(page, "save")

    choose(page, bucket, "limit.edit")
    field(page, "limit.bandwidth").fill("2")
    finish(page, "save")
    limit = page.get_by_role("listitem").filter(has_text=bucket)
    limit.get_by_text("250", exact=True).wait_for()
    limit.get_by_text("MiB/s").wait_for()
    choose(page, bucket, "remove")
    page.get_by_text(text("limit.none")).wait_for()
