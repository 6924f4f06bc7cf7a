"""Objects in folders: found, opened, deleted and brought back."""

from __future__ import annotations

import shlex
import zipfile
from email.utils import parsedate_to_datetime
from urllib.parse import quote

from tests.console.controls import control, restore_after_dry_run, text, wait_for_rows

KEY_PRESSES_MAX = 60
ODD_KEYS = (
    "a",
    "a/",
    "a/b",
    "//",
    "..",
    "x\x01y",
    "<img src=x onerror=alert(1)>",
    "中文 a%b+c?.txt",
)


def keys_of(s3, bucket):
    """Return the keys that a bucket lists."""
    return {row["Key"] for row in s3.list_objects_v2(Bucket=bucket).get("Contents", [])}


def test_a_bucket_is_made_once_and_deleted(go, s3, bucket):
    """S3 says yes when its owner makes a bucket again, who would then take what is in it for his new upload."""
    page, dialog = go("buckets"), go("buckets").get_by_role("dialog")
    for name in (bucket, f"{bucket}-new"):
        page.get_by_role("button", name="Create bucket").first.click()
        dialog.get_by_label("Name").fill(name)
        dialog.get_by_role("button", name="Create").click()
        if name == bucket:
            dialog.get_by_text("You already own a bucket with this name.").wait_for()
            dialog.get_by_role("button", name="Cancel").click()
    page.get_by_role("heading", name=name).wait_for()
    go("buckets").get_by_role("button", name=f"Actions for {name}").click()
    page.get_by_role("menuitem", name="Delete").click()
    dialog.get_by_role("button", name="Delete").click()
    page.get_by_role("link", name=name).wait_for(state="detached")
    assert name not in {row["Name"] for row in s3.list_buckets()["Buckets"]}


def test_typing_finds_by_the_first_letters(go, s3, bucket):
    """People look for one name among many; what is typed is asked of the server, not of the rows on the page."""
    for name in ("alpha.txt", "beta.txt", "below/one.txt"):
        s3.put_object(Bucket=bucket, Key=name, Body=b"x")
    page = go(f"browse/{bucket}")
    page.get_by_role("link", name="alpha.txt").wait_for()
    page.keyboard.press("/")
    page.keyboard.type("be")
    page.wait_for_url(lambda url: "find=be" in url)
    wait_for_rows(page, ["below/", "beta.txt"])


def test_a_deleted_folder_comes_back(go, s3, bucket):
    """One wrong click on a folder must not cost what was in it."""
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    for number in range(12):
        s3.put_object(Bucket=bucket, Key=f"year/{number}", Body=b"x")
    page = go(f"browse/{bucket}")
    page.get_by_role("checkbox", name="Select year/").click()
    page.get_by_role("toolbar").get_by_role("button", name="Delete").click()
    page.get_by_text("12 objects deleted").wait_for()
    assert keys_of(s3, bucket) == set()
    page.get_by_role("button", name="Undo").click()
    page.get_by_role("link", name="year/").wait_for()
    assert len(keys_of(s3, bucket)) == 12


def test_without_versions_nothing_goes_without_a_question(go, s3, bucket):
    """There is no way back, and the page has to say so before, not after."""
    s3.put_object(Bucket=bucket, Key="only.txt", Body=b"x")
    page = go(f"browse/{bucket}")
    page.get_by_role("link", name="only.txt").focus()
    page.keyboard.press("Delete")
    dialog = page.get_by_role("dialog", name="Permanently delete?")
    dialog.get_by_role("button", name="Cancel").click()
    assert keys_of(s3, bucket) == {"only.txt"}
    page.get_by_role("link", name="only.txt").focus()
    page.keyboard.press("Delete")
    dialog.get_by_role("button", name="Delete").click()
    page.get_by_role("heading", name="No objects").wait_for()
    assert keys_of(s3, bucket) == set()


def test_what_was_deleted_shows_on_request(go, s3, bucket):
    """With versions an object that is gone from the list still fills the bucket, and can be had again."""
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=bucket, Key="letter.txt", Body=b"x")
    s3.delete_object(Bucket=bucket, Key="letter.txt")
    page = go(f"browse/{bucket}")
    page.get_by_role("heading", name="No objects").wait_for()
    page.get_by_role("button", name="Show deleted").click()
    page.get_by_role("button", name="Restore").click()
    page.get_by_role("link", name="letter.txt").focus()
    assert keys_of(s3, bucket) == {"letter.txt"}
    page.keyboard.press("Delete")
    page.get_by_role("dialog", name="Permanently delete?").get_by_role(
        "button", name="Delete"
    ).click()
    page.get_by_role("heading", name="No objects").wait_for()
    assert "Versions" not in s3.list_object_versions(Bucket=bucket)


def test_names_can_be_told_apart(go, s3, bucket):
    """A folder that somebody made with a space in front looks like the other one, and the one called `/` like nothing."""
    for key in (" year/a", "year/a", "/a", "a\u202egpj.exe"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    page = go(f"browse/{bucket}")
    page.get_by_role("link", name="year/").first.wait_for()
    assert page.locator("tbody .row-link").all_inner_texts() == [
        *("␣year/", "/", "year/", "a\\u202Egpj.exe")
    ]
    assert page.get_by_role("button", name="Show deleted").count() == 0  # there are no versions


def test_every_name_can_be_opened_and_deleted(go, s3, bucket):
    """Names are bytes of others: one that cannot be opened cannot be deleted either, and keeps its bucket for ever."""
    for number, key in enumerate(ODD_KEYS):
        s3.put_object(Bucket=bucket, Key=key, Body=b"x", ContentType=f"x/{number}")
    for number, key in enumerate(ODD_KEYS):
        page = go(f"object/{bucket}/{quote(key, safe='/')}")
        page.get_by_text(f"x/{number}").wait_for()
        page.get_by_role("button", name="Delete").click()
        page.get_by_role("dialog").get_by_role("button", name="Delete").click()
        page.get_by_role("dialog").wait_for(state="hidden")
    assert keys_of(s3, bucket) == set()


def test_a_download_has_its_own_name(go, s3, bucket):
    """Browsers and proxies have garbled names with spaces and Chinese before."""
    s3.put_object(Bucket=bucket, Key="d/中文 a%b.txt", Body=b"content")
    page = go(f"browse/{bucket}/d/")
    page.get_by_role("checkbox", name="Select 中文 a%b.txt").click()
    with page.expect_download() as download:
        page.get_by_role("toolbar").get_by_role("link", name="Download").click()
    assert download.value.suggested_filename == "中文 a%b.txt"
    assert download.value.path().read_bytes() == b"content"


def tab_to(page, element):
    """Reach an element as somebody does who has no mouse."""
    element.wait_for()
    for _ in range(KEY_PRESSES_MAX):
        if element.evaluate("one => one === document.activeElement"):
            return
        page.keyboard.press("Tab")
    raise AssertionError(f"{element} cannot be reached")


def test_the_keyboard_is_enough(go, s3, bucket, tmp_path):
    """Who cannot use a mouse brings, shares and deletes an object, and never loses the place where he was."""
    (tmp_path / "letter.txt").write_text("x")
    page = go(f"browse/{bucket}")
    # Playwright enables dialog interception asynchronously, so a listener added just before the key press can miss the dialog.
    page.on("filechooser", lambda chooser: chooser.set_files(tmp_path / "letter.txt"))
    page.get_by_role("heading", name="No objects").wait_for()
    tab_to(page, page.get_by_role("button", name="Upload"))
    page.keyboard.press("Enter")
    page.locator("[role=menuitem]:focus", has_text="Files").wait_for()  # Tab would close the menu
    page.keyboard.press("Enter")
    tab_to(page, page.get_by_role("link", name="letter.txt"))
    page.keyboard.press("Enter")
    tab_to(page, page.get_by_role("button", name="Copy share link"))
    page.keyboard.press("Enter")
    page.get_by_text("Link copied.").wait_for()
    tab_to(page, page.get_by_role("main").get_by_role("button", name="Delete"))
    page.keyboard.press("Enter")
    tab_to(page, page.get_by_role("dialog").get_by_role("button", name="Delete"))
    page.keyboard.press("Enter")
    page.get_by_role("heading", name="No objects").wait_for()
    assert keys_of(s3, bucket) == set()


def test_a_preview_runs_no_script(go, s3, bucket):
    """A page that somebody stored is shown at the address that has the session."""
    page = b"<p>as it looks</p><script>document.body.append('it ran')</script>"
    s3.put_object(Bucket=bucket, Key="page.html", Body=page, ContentType="text/html")
    frame = go(f"object/{bucket}/page.html").frame_locator("iframe")
    frame.get_by_text("as it looks").wait_for()
    assert frame.get_by_text("it ran").count() == 0


def test_an_object_leads_to_its_drives(go, s3, bucket):
    """Whoever wonders whether an object is safe starts from the object, and not from the drives."""
    s3.put_object(Bucket=bucket, Key="a/b c.txt", Body=b"x")
    page = go(f"object/{bucket}/a/b%20c.txt")
    page.get_by_role("link", name="Show placement").click()
    page.get_by_text("stored inline").wait_for()


def test_a_selection_comes_as_one_file(go, s3, bucket):
    """Whoever wants a folder does not want to click on each object in it."""
    for key in ("year/a.txt", "year/b/c.txt", "alone.txt", "other.txt"):
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
    page = go(f"browse/{bucket}")
    page.get_by_role("checkbox", name="Select year/").click()
    page.get_by_role("checkbox", name="Select alone.txt").click()
    with page.expect_download() as download:
        page.get_by_role("toolbar").get_by_role("button", name="Download").click()
    with zipfile.ZipFile(download.value.path()) as archive:
        assert {name: archive.read(name).decode() for name in archive.namelist()} == {
            name: name for name in ("year/a.txt", "year/b/c.txt", "alone.txt")
        }


def test_a_folder_moves_without_replacing_anything(go, s3, bucket):
    """Renaming is copying and deleting: what could not be copied must stay where it was."""
    for key in ("old/a.txt", "old/deep/b.txt", "new/a.txt"):
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode(), Metadata={"by": "me"})
    page = go(f"browse/{bucket}")
    page.get_by_role("button", name="Actions for old/").click()
    page.get_by_role("menuitem", name="Move or copy").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Destination key").fill("new")
    dialog.get_by_role("button", name="Move").click()
    dialog.get_by_text("An object with this name already exists.").wait_for()
    assert keys_of(s3, bucket) == {"old/a.txt", "new/a.txt", "new/deep/b.txt"}
    dialog.get_by_label("Destination key").fill("other")
    dialog.get_by_role("button", name="Move").click()
    page.get_by_role("link", name="other/").wait_for()
    assert keys_of(s3, bucket) == {"other/a.txt", "new/a.txt", "new/deep/b.txt"}
    moved = s3.get_object(Bucket=bucket, Key="other/a.txt")
    assert (moved["Body"].read(), moved["Metadata"]) == (b"old/a.txt", {"by": "me"})


def told_at(answer):
    """Return when the server gave an answer."""
    return parsedate_to_datetime(answer["ResponseMetadata"]["HTTPHeaders"]["date"])


def test_a_folder_is_shown_and_brought_back_as_it_was(go, s3, bucket):
    """After a program has written over a thousand files nobody wants to restore them one by one."""
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    for key in ("changed", "deleted", "deep/changed"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"good")
    page = go(f"browse/{bucket}")
    page.get_by_role("button", name="Calculate size of deep/").click()
    page.get_by_text("1 object · 4 B").wait_for()
    stored = s3.head_object(Bucket=bucket, Key="deep/changed")["LastModified"]
    while told_at(s3.head_bucket(Bucket=bucket)) <= stored:
        pass  # S3 tells seconds, and what follows is to be in a later one
    for key in ("changed", "deep/changed"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"bad")
    s3.put_object(Bucket=bucket, Key="later", Body=b"new")
    s3.delete_object(Bucket=bucket, Key="deleted")
    page.get_by_role("button", name="Point-in-time view").click()
    moment = page.get_by_label("Date and time")
    moment.fill(stored.astimezone().strftime("%Y-%m-%dT%H:%M:%S") + ".999")
    page.get_by_role("button", name="Show", exact=True).click()
    # The page that was loaded before the changes has the same rows.
    page.get_by_text(text("past.shown")).wait_for()
    wait_for_rows(page, ["deep/", "changed", "deleted"])
    page.get_by_role("button", name="Restore to this time").click()
    restore_after_dry_run(page)
    found = {
        key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys_of(s3, bucket)
    }
    assert found == dict.fromkeys(("changed", "deleted", "deep/changed"), b"good")


def test_a_listing_is_never_drawn_for_another_time(go, s3, bucket):
    """The current objects must not appear under the heading of an earlier time, not even for one frame."""
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=bucket, Key="new", Body=b"x")
    page = go(f"browse/{bucket}")
    wait_for_rows(page, ["new"])
    page.evaluate(
        """() => {
            window.rowsInThePast = 0;
            new MutationObserver(() => {
                window.rowsInThePast += document.querySelectorAll(".note.past ~ table .row-link").length;
            }).observe(document.body, { childList: true, subtree: true });
        }"""
    )
    go(f"browse/{bucket}/?at=2020-01-01T00:00:00Z").get_by_text(text("past.shown")).wait_for()
    wait_for_rows(page, [])
    assert page.evaluate("() => window.rowsInThePast") == 0


def test_a_command_is_safe_to_paste(go, bucket):
    """Others choose the names of objects, and a shell runs what stands in them."""
    page = go(f"browse/{bucket}")
    page.get_by_role("button", name="Create folder").wait_for()
    modules = page.locator("script[type=module]").get_attribute("src").rpartition("/")[0]
    key = "$(reboot)/it's `me`; -x"
    command = page.evaluate(
        "async ([modules, key]) => (await import(`./${modules}/commands.js`)).downloadCommand('box', key)",
        [modules, key],
    )
    assert shlex.split(command)[3:] == ["s3", "cp", f"s3://box/{key}", "it's `me`; -x"]


def test_the_name_search_is_offered_beside_prefix_matches(go, s3, bucket):
    for key in ("invoice-template.txt", "mail/plumber-invoice.pdf"):
        s3.put_object(Bucket=bucket, Key=key)
    page = go(f"browse/{bucket}/?find=invoice")
    wait_for_rows(page, ["invoice-template.txt"])
    control(page, "search-everywhere").click()
    wait_for_rows(page, ["invoice-template.txt", "mail/plumber-invoice.pdf"])
