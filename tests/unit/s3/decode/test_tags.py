"""Requests on tags."""

from objstore.s3.decode.settings import untag_resource
from objstore.s3.request import Query, RawRequest, S3Request


def test_every_key_that_shall_go_is_read():
    """They come as one parameter many times, of which other requests read the first alone."""
    pairs = (("tagKeys", "a"), ("x-id", "UntagResource"), ("tagKeys", "b"))
    raw = RawRequest("DELETE", b"/", b"", (), "http")
    request = S3Request(raw, "DELETE", "box", None, Query(pairs, dict(reversed(pairs))), {})
    assert untag_resource(request, None).keys == {"a", "b"}
