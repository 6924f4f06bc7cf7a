"""The table of settings: one name everywhere, all of it documented, secrets that hide."""

from __future__ import annotations

import dataclasses
from pathlib import Path

from objstore.config.setting_table import Kind
from objstore.config.settings import Secret, Settings, build_settings, setting_rows
from tools.pages.settings import settings_page

ROOT = Path(__file__).parents[3]


def test_every_setting_says_what_it_means() -> None:
    """A setting without a meaning cannot be used safely; the rows are what help and documentation show."""
    assert all(row.meaning.endswith((".", "only.")) for row in setting_rows())
    assert len({row.name for row in setting_rows()}) == len(setting_rows())


def test_numbers_carry_their_unit_in_the_name() -> None:
    """`timeout = 5` is a bug that waits: the reader cannot know of what."""
    suffixes = {Kind.BYTES: "_bytes", Kind.SECONDS: "_s"}
    for row in setting_rows():
        if row.kind in suffixes:
            assert row.name.endswith(suffixes[row.kind]), row.name


def test_documentation_lists_each_setting() -> None:
    """An undocumented setting is found only by whoever wrote it."""
    text = (ROOT / "docs" / "settings.md").read_text(encoding="utf-8")
    assert text == settings_page(), "docs/settings.md is out of date: run `make docs`"
    for row in setting_rows():
        assert f"`{row.name}`" in text, f"{row.name}: run `make docs`"
        for name in row.envs:
            assert f"`{name}=" in text or f"`{name}`" in text, f"{name}: run `make docs`"


def test_secret_never_shows_itself() -> None:
    """Settings end up in logs, tracebacks and bug reports."""
    secret = Secret("hunter2hunter2")
    settings = build_settings({"root_access_key": "root", "root_secret_key": secret})
    for text in (
        repr(secret),
        str(secret),
        f"{secret}",
        repr(settings),
        str(dataclasses.asdict(settings)),
    ):
        assert "hunter2" not in text
    assert secret.reveal() == "hunter2hunter2"


def test_values_land_in_their_group_and_the_rest_keeps_its_default() -> None:
    """Components receive their own part only, so a value in the wrong part would be lost."""
    settings = build_settings({"region": "eu-west-1", "dev": True})
    assert settings.s3.region == "eu-west-1"
    assert settings.dev
    assert settings.listen == Settings().listen
