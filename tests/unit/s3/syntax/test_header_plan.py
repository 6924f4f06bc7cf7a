"""Classification of header names."""

import pytest

from objstore.s3.decode.unsupported import READ_HEADERS, WRITE_HEADERS
from objstore.s3.syntax.header_plan import PLANS, HeaderPlan

SDK_PUT = (
    *("host", "content-type", "x-amz-meta-b", "x-amz-date", "x-amz-checksum-crc32"),
    *("x-amz-sdk-checksum-algorithm", "x-amz-checksum-type", "x-amz-meta-a"),
)


def test_an_ordinary_upload_has_no_options():
    expected = HeaderPlan(("x-amz-meta-b", "x-amz-meta-a"), ("x-amz-checksum-crc32",), False, ())
    assert PLANS[SDK_PUT] == expected


@pytest.mark.parametrize(
    "name", [*WRITE_HEADERS, *READ_HEADERS, "if-match", "x-amz-tagging", "x-amz-future-feature"]
)
def test_one_more_header_gives_another_plan(name):
    assert not PLANS[SDK_PUT].has_options
    assert PLANS[(*SDK_PUT, name)].has_options


def test_long_lists_of_names_are_not_cached():
    names = tuple(f"x-amz-meta-{number}" for number in range(100))
    assert PLANS[names].metadata == names
    assert names not in PLANS
