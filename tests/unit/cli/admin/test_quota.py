"""The quota commands."""

from __future__ import annotations

import pytest


@pytest.mark.parametrize("kind", ["bucket", "account"])
def test_one_quota_limit_keeps_the_other(command, name, kind):
    """Adding an object limit must not silently lift the size limit."""
    command(f"{kind} add {name}")
    for options, limits in (
        ("--bytes 1KiB", ["1024", "no limit"]),
        ("--objects 0", ["1024", "0"]),
        ("--bytes none", ["no limit", "0"]),
        ("--remove --bytes 2KiB", ["2048", "no limit"]),
        ("--remove", ["no limit", "no limit"]),
    ):
        lines = command(f"{kind} quota {name} {options}").stdout.splitlines()
        assert [line.partition(" of ")[2] for line in lines] == limits
    command(f"{kind} remove {name}")
