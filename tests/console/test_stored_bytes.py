"""Objects keep their bytes and headers on the way through a browser, which decodes responses and adds request headers."""

from __future__ import annotations

import gzip
import zipfile

import pytest

from tests.console.conftest import NAME, sign_in
from tests.console.controls import (
    choose,
    control,
    field,
    submit,
    text,
    wait_for_rows,
    wait_for_toast,
)
from tests.console.test_object_workflows import GIF, downloaded

PACKED = gzip.compress(b"a line\n" * 100_000)
HEADERS = {
    "CacheControl": "max-age=3600",
    "ContentDisposition": "inline",
    "ContentEncoding": "gzip",
    "ContentLanguage": "de",
    "ContentType": "text/x-log",
    "Metadata": {"city": "Bern"},
}


def headers_of(s3, bucket, key):
    head = s3.head_object(Bucket=bucket, Key=key)
    return {name: head[name] for name in HEADERS if head.get(name)}


@pytest.mark.parametrize("encoding", ["gzip", "br"])
def test_a_download_has_the_stored_bytes(stranger, console, s3, bucket, encoding):
    """Outside a secure context, a browser rejects responses with the encoding `br`."""
    s3.put_object(
        Bucket=bucket, Key="log.gz", Body=PACKED, **HEADERS | {"ContentEncoding": encoding}
    )
    page, url = stranger, console.console_url.replace("127.0.0.1", NAME)
    page.goto(f"{url}#/browse/{bucket}/")
    sign_in(page, console)
    control(page, "actions-for", name="log.gz").click()
    assert downloaded(page, control(page, "download")).read_bytes() == PACKED
    page.get_by_role("link", name="log.gz").click()
    page.locator(".object").get_by_text(encoding, exact=True).wait_for()
    assert downloaded(page, control(page, "download")).read_bytes() == PACKED


def test_compressed_objects_have_a_preview_and_stay_compressed_in_a_zip(go, s3, bucket):
    s3.put_object(Bucket=bucket, Key="f/log", Body=PACKED, **HEADERS)
    s3.put_object(Bucket=bucket, Key="a.gif", Body=gzip.compress(GIF), ContentEncoding="gzip")
    page = go(f"object/{bucket}/f/log")
    page.get_by_text(text("preview.partial")).wait_for()
    assert page.locator(".preview pre").text_content().startswith("a line\na line\n")
    go(f"object/{bucket}/a.gif").locator(".preview img").evaluate("image => image.decode()")
    control(go(f"browse/{bucket}/"), "actions-for", name="f/").click()
    with zipfile.ZipFile(downloaded(page, control(page, "download.zip"))) as archive:
        assert [archive.read(name) for name in archive.namelist()] == [PACKED]


def test_the_browser_adds_no_headers(go, s3, bucket):
    """A browser sends Cache-Control with a conditional request, such as an upload that must not replace an object."""
    s3.put_object(Bucket=bucket, Key="log", Body=PACKED, **HEADERS)
    page = go(f"browse/{bucket}/")
    wait_for_rows(page, ["log"])
    file = {"name": "new.txt", "mimeType": "text/plain", "buffer": b"new"}
    page.locator("input[type=file]").first.set_input_files(file)
    wait_for_rows(page, ["log", "new.txt"])
    uploaded = {"ContentType": "text/plain"}
    assert headers_of(s3, bucket, "new.txt") == uploaded
    for key, headers in (("log", HEADERS), ("new.txt", uploaded)):
        choose(page, key, "move.open")
        field(page, "move.way").select_option("copy")
        submit(page, "move.name", f"copy-{key}")
        page.get_by_role("link", name=f"copy-{key}").wait_for()
        assert headers_of(s3, bucket, f"copy-{key}") == headers
    choose(page, "log", "rename")
    submit(page, "rename.name", "moved")
    wait_for_toast(page, "renamed")
    assert headers_of(s3, bucket, "moved") == HEADERS
