"""Every page, looked at by a program: what people cannot use, what does not fit, and what is loaded from where."""

from __future__ import annotations

import pytest

from tests.console.conftest import root_cookies, running_console, watched
from tests.tiers import extended

PLACES = (
    "overview",
    "buckets",
    "browse/BUCKET",
    "browse/no-such-bucket",
    "object/BUCKET/letter.txt",
    "settings/BUCKET",
    "transfers",
    "shares",
    "keys",
    "people",
    "people?view=keys",
    "person/BUCKET",
    "group/BUCKET-group",
    "policies",
    "refused",
    "cluster",
    "activity",
    "scrub",
    "master-keys",
    "metrics",
    "targets",
    "settings/BUCKET?tab=changes",
    "tables",
    "settings/BUCKET?tab=snapshots",
    "imports",
    "load",
    "compression",
    "snapshots",
    "backups",
    "settings/BUCKET?tab=restore",
)
FIRST_PAGE_BYTES_MAX = 100_000
NARROWEST = 320
COVERED_CONTROLS = """(selector) => [...document.querySelectorAll(selector)].filter((control) => {
  const box = control.getBoundingClientRect();
  const x = box.left + box.width / 2;
  return [box.top + 1, box.bottom - 1].some((y) => !control.contains(document.elementFromPoint(x, y)));
}).map((control) => control.outerHTML)"""
VIOLATIONS = """async () => (await axe.run({ resultTypes: ["violations"] })).violations
  .map((row) => [row.id, row.nodes[0].html])"""
GREW = "+3 MiB"


def open_place(page, address):
    """Go to a place and wait until it shows what it has to show; each has a title of its own."""
    before = page.title()
    page.goto(address)
    page.wait_for_function(
        "old => document.title !== old && document.title.includes('·')", arg=before
    )
    page.locator("[aria-busy=true]").first.wait_for(state="detached")


@pytest.fixture
def places(s3, bucket, console):
    """Places with something to show; a user and a group are called like the bucket."""
    iam = console.client("iam")
    iam.create_user(UserName=bucket)
    iam.create_access_key(UserName=bucket)
    iam.create_group(GroupName=f"{bucket}-group")
    iam.add_user_to_group(GroupName=f"{bucket}-group", UserName=bucket)
    s3.put_object(Bucket=bucket, Key="letter.txt", Body=b"x", Metadata={"by": "me"}, Tagging="a=b")
    s3.put_object(Bucket=bucket, Key="a rather long name, as people give them to " * 4, Body=b"x")
    return [place.replace("BUCKET", bucket) for place in PLACES]


def faults(axe, page):
    """Return what somebody could not use."""
    # `Axe.run` would send the library for every page, and fetch the results of all the rules that pass.
    if not page.evaluate("'axe' in window"):
        page.evaluate(axe.axe_script)
    found = page.evaluate(VIOLATIONS)
    is_wide = page.evaluate("document.documentElement.scrollWidth") > NARROWEST
    return [*found, *(["it hangs over the edge"] if is_wide else [])]


def with_growth(route):
    """Answer as a server that has been there for a month."""
    answer = route.fetch()
    page = answer.json()
    for row in page["buckets"]:
        row["growth"] = [{"since": "2026-01-31T12:00:00.000Z", "bytes": 3_100_000, "objects": -2}]
    route.fulfill(response=answer, json=page)


@pytest.mark.parametrize(("scheme", "language"), [("light", "en-GB"), extended("dark", "zh-CN")])
def test_everybody_can_use_every_page(browser, console, cookies, places, scheme, language):
    """Contrast, names, order; nothing hangs over the edge of the smallest telephone, and nothing is loaded from the internet."""
    from axe_playwright_python.sync_playwright import Axe

    options = {"storage_state": cookies, "color_scheme": scheme, "locale": language}
    size = {"width": NARROWEST, "height": 640}
    asked = []
    with watched(browser, viewport=size, **options) as page:
        page.on("request", lambda request: asked.append(request.url))
        page.route("**/api/v1/buckets?*", with_growth)
        for place in places:
            open_place(page, f"{console.console_url}#/{place}")
            if place in ("buckets", places[1]):
                page.get_by_text(GREW).first.wait_for()
            assert faults(Axe(), page) == [], place
        page.unroute_all(behavior="wait")
        page.context.clear_cookies()
        page.reload()
        page.locator("input[type=password]").wait_for()
        assert faults(Axe(), page) == []
    assert [url for url in asked if not url.startswith(console.console_url)] == []


def test_the_first_page_is_small(browser):
    """It has to open over a slow link. The page lists the buckets, so the server must not hold those of other tests."""
    asked = []
    with (
        running_console() as console,
        watched(browser, storage_state=root_cookies(browser, console)) as page,
    ):
        page.on("requestfinished", lambda request: asked.append(request.sizes()))
        open_place(page, console.console_url)
        page.wait_for_load_state("networkidle")
    assert 0 < sum(sizes["responseBodySize"] for sizes in asked) < FIRST_PAGE_BYTES_MAX


def test_a_drive_that_is_away_is_said_on_every_page(browser, console, cookies):
    """Who looks at drives only when something is slow learns of the second loss, not of the first; and in his language."""

    def without_a_drive(route):
        answer = route.fetch()
        cluster = answer.json()
        cluster["drives"][0] |= {"is_up": False, "cause": "its catalog is damaged: x (drive=a)"}
        route.fulfill(response=answer, json=cluster)

    with watched(browser, storage_state=cookies, locale="zh-CN") as page:
        page.route("**/api/v1/cluster", without_a_drive)
        page.goto(f"{console.console_url}#/buckets")
        page.get_by_role("status").get_by_text("1 个磁盘中有 1 个离线。").click()
        page.get_by_role("heading", name="磁盘").first.wait_for()
        page.get_by_text("目录已损坏").wait_for()
        page.unroute_all(behavior="wait")


def test_no_panel_covers_a_control(go, page, s3, bucket):
    """The selection bar, the upload panel and an error toast are shown together, on a desktop and on a phone."""
    for number in range(20):
        s3.put_object(Bucket=bucket, Key=f"{number:02}.txt", Body=b"x")
    existing = {"name": "00.txt", "mimeType": "text/plain", "buffer": b"y"}
    go(f"browse/{bucket}").get_by_label("Files", exact=True).set_input_files(existing)
    page.get_by_role("link", name="1 upload needs attention").wait_for()
    page.get_by_role("checkbox", name="Select 01.txt").click()
    page.evaluate(
        """async () => {
          const main = document.querySelector("script[type=module]").src;
          (await import(new URL("parts/toast.js", main))).say("An error. ".repeat(12), { isError: true });
        }"""
    )
    page.locator(".toast").wait_for()
    bars = ":is(.selection, .tray) :is(a, button)"
    for width in (1280, 375):
        page.set_viewport_size({"width": width, "height": 700})
        for top, controls in (
            (0, bars),
            (10_000, f"{bars}, tbody tr:last-child :is(a, input, button)"),
        ):
            assert page.locator(controls).count() >= 7
            page.wait_for_function(
                f"([top, selector]) => (scrollTo(0, top), ({COVERED_CONTROLS})(selector).length === 0)",
                arg=[top, controls],
            )
