"""The translation of `MINIO_STORAGE_CLASS_*`."""

from __future__ import annotations

import codecs
import socket

import pytest
from hypothesis import given
from hypothesis import strategies as st

from objstore.minio_takeover.storage_classes import REDUCED, STANDARD, translate_standard
from objstore.minio_takeover.translation import translate

FOUR_BY_FOUR = ["http://n{1...4}/d{1...4}"]


@pytest.fixture(autouse=True)
def _first_node(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(socket, "gethostname", lambda: "n1")


@pytest.mark.parametrize(
    ("volumes", "value", "goal", "is_met"),
    [
        ("http://n{1...4}/d{1...4}", "EC:2", "node", True),
        ("http://n{1...4}/d{1...4}", "EC:4", "node+drive", True),
        ("http://n{1...4}/d{1...4}", "EC:5", "node+drive", False),
        ("http://n{1...4}/d{1...4}", "EC:8", "two-nodes", False),
        ("http://n{1...5}/d{1...4}", "EC:4", "two-nodes", False),  # sets of ten drives
        ("http://n{1...4}/d", "EC:1", "node", True),
        ("http://n{1...4}/d", "EC:2", "two-nodes", True),
        ("http://n{1...8}/d{1...2}", "EC:2", "node+drive", True),
        ("http://n{1...12}/d", "EC:3", "two-nodes", True),
        ("http://n{1...2}/d{1...2}", "EC:2", "auto", False),
        ("http://n1/d{1...4}", "EC:2", "auto", True),
        ("/d{1...8}", "EC:4", "auto", False),
        ("/d", "EC:0", "auto", True),
        ("/d", "EC:2", "auto", False),
        ("http://n{1...4}/d{1...4}", "4", "auto", False),
    ],
)
def test_the_standard_class_is_met_or_rejected(volumes, value, goal, is_met):
    translation = translate([volumes], {}, {STANDARD: value})
    (notice,) = translation.notices
    assert translation.settings.storage.initial_data_tolerance == goal
    assert (notice.startswith(("REJECTED", "NOT MET")), translation.ignored) == (not is_met, [])
    assert ("An existing one keeps its scheme" in notice) == (goal != "auto")


@pytest.mark.parametrize(
    ("own", "goal"),
    [
        ({"OBJSTORE_INITIAL_DATA_TOLERANCE": "two-nodes"}, "two-nodes"),
        ({"OBJSTORE_INITIAL_TOLERANCE": "2"}, "auto"),
    ],
)
def test_objstores_own_settings_take_precedence(own, goal):
    translation = translate(FOUR_BY_FOUR, {}, {STANDARD: "EC:1", **own})
    assert translation.settings.storage.initial_data_tolerance == goal
    assert (translation.ignored, translation.notices) == ([STANDARD], [])


def test_both_classes_are_read_from_a_windows_file(tmp_path):
    text = f'{STANDARD}="EC:2"\r\n{REDUCED}=EC:2\r\n'
    (tmp_path / "env").write_bytes(codecs.BOM_UTF8 + text.encode())
    translation = translate(FOUR_BY_FOUR, {}, {"MINIO_CONFIG_ENV_FILE": str(tmp_path / "env")})
    assert translation.settings.storage.initial_data_tolerance == "node"
    assert [line.split("  ")[0] for line in translation.notices] == ["Parity", "NOT MET"]


@given(
    st.from_regex(r"EC:\d{1,2}", fullmatch=True) | st.text(max_size=5),
    st.lists(st.integers(1, 5), min_size=1, max_size=5),
)
def test_any_value_gives_a_valid_setting_and_one_line(value, drives_by_node):
    goal, notice = translate_standard(value, drives_by_node)
    assert goal == "auto" or len(drives_by_node) >= 3
    assert notice.isprintable()
