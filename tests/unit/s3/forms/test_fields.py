"""Fields of a form in the places of path and headers (s3 rules 2.6.2, 2.6.8)."""

import pytest

from objstore.model.errors import InvalidArgument, KeyTooLong
from objstore.s3.forms.fields import lowered, meant_by_form, with_file_name
from objstore.s3.request import Query, RawRequest, S3Request

SENT = {
    "host": "store",
    "origin": "https://a",
    "content-type": "multipart/form-data; boundary=x",
    "content-length": "99",
    "cache-control": "max-age=0",
    "x-amz-acl": "public-read",
    "x-amz-expected-bucket-owner": "1" * 12,
}


def request():
    raw = RawRequest("POST", b"/box", b"", (), "http")
    return S3Request(raw, "POST", "box", None, Query((), {}), SENT)


def test_the_name_of_the_file_goes_where_it_is_asked_for():
    """In any field. Without a name the text stays, with an empty one it goes (2.6.2)."""
    fields = {"key": "u/${filename}", "x-amz-meta-name": "${filename}", "acl": "private"}
    named = {"key": "u/f", "x-amz-meta-name": "f", "acl": "private"}
    assert with_file_name(fields, "f") == named
    assert with_file_name(fields, None) == fields
    assert with_file_name(fields, "")["key"] == "u/"


def test_fields_take_the_places_of_headers():
    """What a browser sends about the form, like its type or `Cache-Control` on a reload, must not stick to the object; who signed
    is nobody's metadata.
    """
    form = lowered(
        {
            "Key": "a/ü",
            "acl": "private",
            "Content-Type": "image/png",
            "X-Amz-Meta-A": "b",
            "x-amz-credential": "c",
            "success_action_status": "201",
        }
    )
    meant = meant_by_form(request(), form)
    assert meant.key == "a/ü".encode()
    assert meant.form == form
    assert meant.headers == {
        "host": "store",
        "origin": "https://a",
        "x-amz-expected-bucket-owner": "1" * 12,
        "x-amz-acl": "private",
        "content-type": "image/png",
        "x-amz-meta-a": "b",
    }


@pytest.mark.parametrize(
    ("form", "error"),
    [
        ({}, InvalidArgument),
        ({"key": ""}, InvalidArgument),
        ({"key": "a\0"}, InvalidArgument),
        ({"key": "ü" * 513}, KeyTooLong),
    ],
)
def test_a_form_names_a_key(form, error):
    """Fields behind the file do not count, which is how the key gets lost most often (2.6.2)."""
    with pytest.raises(error):
        meant_by_form(request(), form)
