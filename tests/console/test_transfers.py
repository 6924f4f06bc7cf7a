"""Uploads: whole, quick to begin, and never lost."""

from __future__ import annotations

import os
import re
import time
from pathlib import Path

import pytest

from tests.console.conftest import WAIT_MS

MIB = 1 << 20
PART_BYTES = 16 * MIB
LARGE_MIB = int(os.environ.get("OBJSTORE_UPLOAD_MIB", "16"))
SENDING_S = 16
"""What a large file takes up to the reload, at least: there has to be a middle."""
MS_PER_MIB = 500


@pytest.fixture
def large(tmp_path):
    """A file whose every MiB is another one, and whose last part is short."""
    path = tmp_path / "large.bin"
    with path.open("wb") as file:
        for number in range(LARGE_MIB):
            file.write(number.to_bytes(8) + bytes(MIB - 8))
        file.write(b"end")
    return path


def drop(page, paths):
    """Drag files and folders from the desktop over the page, and let go of them there."""
    line = page.context.new_cdp_session(page)
    dragged = {"items": [], "files": [str(path) for path in paths], "dragOperationsMask": 1}
    for kind in ("dragEnter", "dragOver", "drop"):
        line.send("Input.dispatchDragEvent", {"type": kind, "x": 600, "y": 300, "data": dragged})


def test_a_drop_of_files_and_a_folder_arrives_whole(go, s3, bucket, tmp_path):
    """Browsers hand out 100 entries of a folder at a time, and consoles have shown 100 % of what they never stored."""
    files = [tmp_path / f"{number}.txt" for number in range(200)]
    deep = [tmp_path / "tree" / "deep" / f"{number}.txt" for number in range(101)]
    deep[0].parent.mkdir(parents=True)
    for path in (*files, *deep):
        path.write_text(path.stem)
    (tmp_path / "tree" / "empty").mkdir()
    page = go(f"browse/{bucket}")
    page.get_by_role("heading", name="No objects").wait_for()
    drop(page, [*files, tmp_path / "tree"])
    page.get_by_text("302 files uploaded").wait_for(timeout=2 * WAIT_MS)
    found = s3.list_objects_v2(Bucket=bucket)["Contents"]
    sizes = {str(path.relative_to(tmp_path)): len(path.stem) for path in (*files, *deep)}
    assert {row["Key"]: row["Size"] for row in found} == {**sizes, "tree/empty/": 0}
    assert s3.get_object(Bucket=bucket, Key="tree/deep/100.txt")["Body"].read() == b"100"


def test_a_chosen_folder_keeps_its_levels(go, s3, bucket, tmp_path):
    """Who cannot drag brings folders, too."""
    (tmp_path / "tree" / "deep").mkdir(parents=True)
    (tmp_path / "tree" / "deep" / "a.txt").write_text("x")
    page = go(f"browse/{bucket}")
    page.get_by_label("Folder", exact=True).set_input_files(tmp_path / "tree")
    page.get_by_role("link", name="tree/").wait_for()
    assert s3.get_object(Bucket=bucket, Key="tree/deep/a.txt")["Body"].read() == b"x"


def stored_parts(s3, bucket):
    """Return the numbers of the parts that the server has of what is under way."""
    found = s3.list_multipart_uploads(Bucket=bucket).get("Uploads", [])
    named = [{"Key": row["Key"], "UploadId": row["UploadId"]} for row in found]
    rows = [s3.list_parts(Bucket=bucket, **one).get("Parts", []) for one in named]
    return {row["PartNumber"] for part in rows for row in part}


def test_an_upload_goes_on_after_a_reload(go, s3, bucket, large, console):
    """Hours of an upload must not hang on one tab: only what is missing is sent again, and only of the same file."""
    page = go(f"browse/{bucket}")
    line = page.context.new_cdp_session(page)
    slow = {"offline": False, "latency": 0, "downloadThroughput": -1}
    bytes_per_s = large.stat().st_size // SENDING_S
    line.send("Network.emulateNetworkConditions", {**slow, "uploadThroughput": bytes_per_s})
    begun = time.monotonic()
    page.get_by_label("Files", exact=True).set_input_files(large)
    stored = set()
    while len(stored) < LARGE_MIB * MIB // PART_BYTES / 2:
        page.wait_for_timeout(50)
        stored = stored_parts(s3, bucket)
    page.once("dialog", lambda dialog: dialog.accept())
    page.reload()
    line.send("Network.emulateNetworkConditions", {**slow, "uploadThroughput": -1})
    page.get_by_role("link", name="Uploads").click()
    page.get_by_text("1 interrupted upload can be resumed").wait_for()
    (large.parent / "other.bin").write_bytes(b"another")
    choose = page.locator("input[type=file]")
    choose.set_input_files(large.parent / "other.bin")
    page.get_by_text("This is a different file.").wait_for()
    sent = []
    page.on("request", lambda request: sent.append(request.url))
    choose.set_input_files(large)
    page.get_by_text("· Uploaded").wait_for(timeout=WAIT_MS + LARGE_MIB * MS_PER_MIB)
    again = {int(number) for number in re.findall(r"partNumber=(\d+)", " ".join(sent))}
    assert again
    assert not again & stored
    took_s = time.monotonic() - begun
    print(f"{LARGE_MIB} MiB in {took_s:.0f} s,", peaks(page, console))  # noqa: T201 - what a run of the long form is for
    answer = s3.get_object(Bucket=bucket, Key="large.bin")
    assert answer["ContentLength"] == large.stat().st_size
    with large.open("rb") as file:
        assert all(piece == file.read(len(piece)) for piece in answer["Body"].iter_chunks(MIB))


def peaks(page, server):
    """Return the most memory that the server and the page had."""
    processes = page.context.browser.new_browser_cdp_session().send("SystemInfo.getProcessInfo")
    pages = [row["id"] for row in processes["processInfo"] if row["type"] == "renderer"]
    found = {"server": [server.pid], "page": pages}
    return ", ".join(f"{name} {max(map(peak_mib, pids))} MiB" for name, pids in found.items())


def peak_mib(pid):
    """Return the most memory that a process had."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(re.search(r"VmHWM:\s+(\d+)", status)[1]) >> 10


def test_a_name_that_exists_is_a_question(go, s3, bucket, tmp_path):
    """An upload that silently replaces what others stored is how data is lost with everybody watching."""
    s3.put_object(Bucket=bucket, Key="plan.txt", Body=b"theirs")
    (tmp_path / "plan.txt").write_text("mine")
    page = go(f"browse/{bucket}")
    page.get_by_label("Files", exact=True).set_input_files(tmp_path / "plan.txt")
    page.get_by_role("link", name="1 upload needs attention").click()
    page.get_by_role("button", name="Keep both", exact=True).click()
    page.get_by_text("· Uploaded").wait_for()
    assert s3.get_object(Bucket=bucket, Key="plan.txt")["Body"].read() == b"theirs"
    assert s3.get_object(Bucket=bucket, Key="plan (2).txt")["Body"].read() == b"mine"


def test_an_upload_outlives_a_server_that_is_away(go, s3, bucket, tmp_path):
    """A restart for an upgrade must not cost what is under way."""
    (tmp_path / "note.txt").write_text("x")
    page = go(f"browse/{bucket}")
    page.get_by_role("button", name="Create folder").wait_for()
    page.route("**/s3/**", lambda route: route.abort())
    page.get_by_label("Files", exact=True).set_input_files(tmp_path / "note.txt")
    page.get_by_role("link", name="Details").click()
    page.get_by_text("Cannot connect to the server.").wait_for()
    page.unroute_all()
    page.get_by_text("· Uploaded").wait_for()
    assert s3.get_object(Bucket=bucket, Key="note.txt")["Body"].read() == b"x"


def test_what_fills_a_bucket_can_be_cleared_away(go, s3, bucket):
    """Parts of uploads that a crashed program has left, and old versions, fill a bucket that looks empty."""
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=bucket, Key="gone", Body=b"x")
    s3.delete_object(Bucket=bucket, Key="gone")
    named = {"Bucket": bucket, "Key": "dump.tar"}
    upload = s3.create_multipart_upload(**named)["UploadId"]
    s3.upload_part(**named, UploadId=upload, PartNumber=1, Body=bytes(5 * MIB))
    page = go(f"settings/{bucket}")
    page.get_by_text("1 incomplete multipart upload uses 5 MiB.").wait_for()
    page.get_by_role("button", name="Abort the upload of dump.tar").click()
    page.get_by_text("No incomplete multipart uploads.").wait_for()
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)
    page.get_by_role("button", name="Empty bucket…").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_role("textbox").fill(bucket)
    dialog.get_by_role("button", name="Delete").click()
    page.get_by_role("button", name="Empty bucket…").wait_for(state="detached")
    assert not {"Versions", "DeleteMarkers"} & s3.list_object_versions(Bucket=bucket).keys()
