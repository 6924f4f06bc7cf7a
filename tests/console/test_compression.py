"""The page of compression settings and savings."""

from __future__ import annotations

import re

from tests.console.controls import choose, field, finish, text


def test_savings_are_predicted_and_then_reached(go, s3):
    bucket = "0-compression"  # It is on the first page of the list.
    s3.create_bucket(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="zeros", Body=bytes(1_000_000))
    page = go("compression")
    item = page.get_by_role("listitem").filter(has_text=bucket)
    item.get_by_text("(0%)").last.wait_for()
    choose(page, bucket, "compression.predict")
    item.get_by_text(re.compile(r"≈ .* \(100%\)")).wait_for()

    choose(page, bucket, "compression.edit")
    field(page, "compression.new").select_option("on")
    finish(page, "save")
    choose(page, bucket, "compression.start")
    finish(page, "compression.start")
    item.get_by_text(text("compression.ended")).wait_for()
    item.get_by_text(re.compile(r"≈ .* \(0%\)")).wait_for()
    item.get_by_text("976 KiB (100%)", exact=True).wait_for()
    assert s3.get_object(Bucket=bucket, Key="zeros")["Body"].read() == bytes(1_000_000)
    s3.delete_object(Bucket=bucket, Key="zeros")
    s3.delete_bucket(Bucket=bucket)
