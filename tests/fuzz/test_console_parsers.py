"""Random input for the console's small parsers: the object in a query, Accept-Encoding and search cursors."""

from __future__ import annotations

from contextlib import suppress
from urllib.parse import unquote_to_bytes, urlencode

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from objstore.admin.errors import ConsoleError
from objstore.console.assets import accepts_gzip
from objstore.console.object_search import Best, SearchAsked
from objstore.console.s3_route import s3_scope

MOUNTED = {"root_path": "/s3", "path": "/s3/_", "headers": []}


@given(st.binary(min_size=1))
def test_any_key_survives_the_query(key):
    """The S3 pipeline gets the same bytes and the other parameters."""
    query = urlencode({"a": "1", "object": b"box/" + key, "b": ""}).encode()
    scope = s3_scope(MOUNTED | {"query_string": query})
    assert unquote_to_bytes(scope["raw_path"]) == b"/box/" + key
    assert scope["query_string"] == b"a=1&b="


@given(st.lists(st.sampled_from([b"object=", b"&", b"/", b"%2F", b"%", b"a", b"\xff"])))
def test_a_query_names_an_object_or_is_rejected(pieces):
    """It never addresses a bucket."""
    with suppress(ConsoleError):
        scope = s3_scope(MOUNTED | {"query_string": b"".join(pieces)})
        assert all(scope["path"][1:].partition("/"))


@given(st.text())
def test_a_final_gzip_member_decides(header):
    """No preceding text changes the result or raises."""
    assert accepts_gzip(f"{header},gzip")
    assert not accepts_gzip(f"{header},gzip;q=0")


@given(st.text("0123456789:%a\n-"))
def test_a_cursor_that_passes_validation_can_be_used(after):
    """A malformed cursor gets a 400, never a 500."""
    with suppress(msgspec.ValidationError):
        asked = msgspec.convert({"bucket": "box", "after": after}, SearchAsked)
        assert Best("name", 1, asked.after).cursor() is None
