"""The one notation of sizes and durations."""

from __future__ import annotations

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from objstore.config.quantities import format_duration, parse_duration, parse_size

SIZES = {
    "0": 0,
    "512": 512,
    "4KiB": 4096,
    "4k": 4096,
    "4 kb": 4000,
    "1.5MiB": 1_572_864,
    "64MB": 64 * 10**6,
    "1g": 1 << 30,
}
SIZES |= {
    "2Gi": 2 << 30,
    "3TB": 3 * 10**12,
    "1PiB": 1 << 50,
    "0.3KiB": 307,
    f"{2**62 + 1}": 2**62 + 1,
}
DURATIONS = {
    "30": 30,
    "250ms": 0.25,
    "5m": 300,
    "2min": 120,
    "1.5h": 5400,
    "1h30m": 5400,
    "1m 30s": 90,
    "7D": 604_800,
    "2w": 1_209_600,
}


@pytest.mark.parametrize(("text", "size"), SIZES.items())
def test_size_is_read_in_its_unit(text, size):
    assert parse_size(text) == size


@pytest.mark.parametrize(
    "text",
    ["", "KiB", "-1", "1 furlong", "1.5.2", "0.0001", "٣", "1e6", "4KiB,1MiB", "1.MB", "1G1M"],
)
def test_invalid_size_is_rejected(text):
    with pytest.raises(ValueError, match="is not a size"):
        parse_size(text)


@pytest.mark.parametrize(("text", "seconds"), DURATIONS.items())
def test_duration_is_read_in_its_units(text, seconds):
    assert parse_duration(text) == seconds


@pytest.mark.parametrize(
    "text", ["", "5 KiB", "soon", "-1s", "1h30", "h", "nan", "1,5h", "9" * 400 + "d", "1s" * 10_000]
)
def test_invalid_duration_is_rejected(text):
    with pytest.raises(ValueError, match="is not a duration"):
        parse_duration(text)


@given(st.integers(0, 10**12))
def test_formatted_duration_reads_back(milliseconds):
    assert parse_duration(format_duration(milliseconds / 1000)) == milliseconds / 1000


@given(st.text("0123456789. -+ebikmghdsw\N{KELVIN SIGN}\n", max_size=12))
def test_any_text_gives_a_quantity_or_a_value_error(text):
    for parse in (parse_size, parse_duration):
        with suppress(ValueError):
            assert 0 <= parse(text) < float("inf")
