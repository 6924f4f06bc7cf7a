"""Finds the console's controls by their text keys, so that rewording the console does not affect the tests."""

from __future__ import annotations

import json
import re

from objstore.console import WEB
from tests.console.conftest import WAIT_MS

TEXTS = {
    key: value
    for path in (WEB / "texts").glob("en.*")
    for key, value in json.loads(path.read_text(encoding="utf-8")).items()
}


def text(key, **values):
    """Return a pattern for a text. Placeholders without a value match anything."""
    parts = re.split(r"\{([^}]*)\}", TEXTS[key])
    parts[::2] = map(re.escape, parts[::2])
    parts[1::2] = (re.escape(str(values[name])) if name in values else ".*" for name in parts[1::2])
    return re.compile("".join(parts).replace("/", r"\/"))


def control(page, key, **values):
    """Return the button, link, menu item or checkbox with a text."""
    name = re.compile(f"^{text(key, **values).pattern}$")
    found = page.get_by_role("button", name=name)
    for role in ("link", "menuitem", "checkbox"):
        found = found.or_(page.get_by_role(role, name=name))
    return found.last


def wait_for_toast(page, key, **values):
    """Wait for a notification. Dialogs can contain similar words."""
    page.locator(".toast").get_by_text(text(key, **values)).wait_for()


def wait_for_rows(page, names):
    """Wait until the listing has exactly these rows. It is empty for a moment whenever the folder, filter or time changes."""
    from playwright.sync_api import expect

    expect(page.locator("tbody .row-link")).to_have_text(names, timeout=WAIT_MS)


def submit(page, label, value):
    """Fill in a field of the open dialog and submit it."""
    field = page.get_by_role("dialog").get_by_label(text(label))
    field.fill(value)
    field.press("Enter")


def dialog(page):
    """Return the dialog in front."""
    return page.get_by_role("dialog").last


def field(page, key):
    """Return a field of the dialog in front."""
    return dialog(page).get_by_label(text(key)).last


def finish(page, key):
    """Submit the dialog in front, and wait until all dialogs have closed."""
    control(dialog(page), key).click()
    page.locator("dialog").first.wait_for(state="detached")


def choose(page, name, key):
    """Choose an item from the menu of a row."""
    control(page, "actions-for", name=name).click()
    page.get_by_role("menuitem", name=text(key)).click()


def restore_after_dry_run(page):
    """Start the restore whose dry run is open, and return its dialog when it is complete."""
    control(dialog(page), "restore").click()
    dialog(page).get_by_text(text("pitr.restored")).wait_for()
    dialog(page).get_by_text(text("pitr.done")).wait_for()
    return dialog(page)
