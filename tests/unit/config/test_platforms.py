"""The settings that macOS and Windows accept."""

from __future__ import annotations

import sys
import tempfile

import pytest

from objstore.config.platforms import fit_platform, platform_notices
from objstore.config.sources import load_settings
from objstore.model.startup import StartupError


@pytest.fixture
def fit(monkeypatch, tmp_path):
    """Return a function that fits the settings of some directories below `tmp_path` to a system."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "temporary"))
    (tmp_path / "temporary").mkdir()

    def _fit(platform, *names, is_test_server=False, **flags):
        directories = {"dirs": tuple(tmp_path / name for name in names)} if names else {}
        settings = load_settings(flags=directories | flags, environ={})
        with monkeypatch.context() as patch:
            patch.setattr(sys, "platform", platform)
            return fit_platform(settings, is_test_server=is_test_server)

    return _fit


def test_macos_serves_one_directory_with_one_process(fit):
    assert fit("darwin", "data").workers == 1
    assert fit("linux", "data").workers == 0


def test_macos_names_everything_that_it_refuses(fit):
    with pytest.raises(StartupError) as refusal:
        fit("darwin", "a", "b", workers=2)
    assert refusal.value.causes == (
        "several directories require Linux, but this is macOS",
        "several processes (--workers) require Linux, but this is macOS",
    )
    assert "container image" in refusal.value.next_step


def test_macos_does_not_restrict_a_test_server(fit):
    assert len(fit("darwin", "a", "b", is_test_server=True).storage.dirs) == 2


def test_windows_serves_temporary_data(fit):
    assert fit("win32", throwaway=True).workers == 1
    assert fit("win32", dev=True).workers == 1
    assert fit("win32", "temporary/data", is_test_server=True).workers == 1


@pytest.mark.parametrize(
    ("names", "is_test_server", "step"),
    [
        (["data"], False, "serve --throwaway"),
        (["temporary/data"], False, "serve --throwaway"),
        (["data"], True, "omit `directories`"),
        (["temporary/a", "temporary/b"], True, "one directory"),
    ],
)
def test_windows_refuses_other_data_with_a_next_step(fit, names, is_test_server, step):
    with pytest.raises(StartupError, match="this is Windows") as refusal:
        fit("win32", *names, is_test_server=is_test_server)
    assert step in refusal.value.next_step


@pytest.mark.parametrize(
    ("platform", "uses"), [("linux", []), ("darwin", ["development"]), ("win32", ["tests"])]
)
def test_banner_says_what_a_system_is_for(monkeypatch, platform, uses):
    monkeypatch.setattr(sys, "platform", platform)
    assert [line.split(" for ")[1].split()[0] for line in platform_notices()] == uses
