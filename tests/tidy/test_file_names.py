"""The repository can be checked out on Windows and macOS."""

from __future__ import annotations

from collections import Counter


def test_windows_accepts_every_name(files) -> None:
    def is_valid(name: str) -> bool:
        devices = {
            "CON",
            "PRN",
            "AUX",
            "NUL",
            *(f"{p}{n}" for p in ("COM", "LPT") for n in range(10)),
        }
        is_device = name.partition(".")[0].upper() in devices
        return not (is_device or name.endswith((".", " ")) or set(name) & set('<>:"\\|?*'))

    assert [path for path in files if not all(map(is_valid, path.split("/")))] == []


def test_no_names_differ_only_in_case(files) -> None:
    assert [path for path, count in Counter(map(str.lower, files)).items() if count > 1] == []
