"""No text from a client can change the structure of an access log record."""

from __future__ import annotations

from urllib.parse import unquote_to_bytes

from hypothesis import given
from hypothesis import strategies as st

from objstore.s3.access_records import AccessRecord, format_record, operation_name
from objstore.s3.request import Query, RawRequest, S3Request
from tests.kit.catalogues.commands import bucket_record
from tests.kit.clients.reports import parse_records

TEXT = st.text(st.sampled_from(' "\\\n\r\t[]?&=%') | st.characters())


@given(TEXT, TEXT, st.binary(min_size=1))
def test_a_record_is_one_line_of_26_fields(text, other, data):
    headers = {"referer": text, "user-agent": other, "host": text}
    raw = RawRequest("GET", b"/" + data, other.encode(errors="replace"), (), "http")
    request = S3Request(raw, "GET", "box", data, Query((), {}), headers)
    record = AccessRecord(
        at=0,
        operation=operation_name("Unknown", request),
        requester=other,
        request_id="1",
        key=data,
        version_id=text,
        request=request,
    )
    (parsed,) = parse_records(format_record(bucket_record(), record).encode("ascii"))
    assert unquote_to_bytes(parsed.key) == data
