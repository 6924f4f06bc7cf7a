"""Requests of S3 Control are told from those for objects."""

import pytest

from objstore.model.errors import NotImplementedByStore
from objstore.s3.control import is_control, wrapped
from objstore.s3.reply import Reply
from objstore.s3.request import RawRequest
from objstore.s3.routing.hosts import HostNames
from objstore.s3.routing.resolve import resolve
from objstore.s3.routing.target import parse_target

NAMES = HostNames(("store.example",))
ACCOUNT = (b"x-amz-account-id", b"123456789012")


def request_for(arn, *headers, method="GET", host=b"123456789012.store.example"):
    path = b"/v20180820/tags/" + arn
    return parse_target(RawRequest(method, path, b"", ((b"host", host), *headers), "http"), NAMES)


@pytest.mark.parametrize("host", [b"123456789012.store.example", b"store.example"])
def test_the_account_before_the_host_is_no_bucket(host):
    """Clients put it there whatever the endpoint is; the request would be for an object of a bucket called like a number."""
    request = request_for(b"arn%3Aaws%3As3%3A%3A%3Abox", ACCOUNT, host=host)
    assert (request.bucket, request.key, is_control(request)) == ("box", None, True)
    assert resolve(request).name == "ListTagsForResource"


def test_an_object_may_be_called_so():
    """Only the header makes it a request of S3 Control."""
    request = request_for(b"arn:aws:s3:::box", method="DELETE")
    assert (request.bucket, request.key) == ("123456789012", b"v20180820/tags/arn:aws:s3:::box")
    assert resolve(request).name == "DeleteObject"


def test_other_things_have_no_tags_here():
    """An access point must not be taken for a bucket of its name."""
    with pytest.raises(NotImplementedByStore):
        request_for(b"arn:aws:s3:us-east-1:123456789012:accesspoint/box", ACCOUNT)


def test_a_refusal_is_wrapped():
    """Terraform goes on with the other way to read tags when it sees the code AccessDenied, and sees it only there."""
    reply = wrapped(Reply(403, [], b"<?xml?>\n<Error><Code>AccessDenied</Code></Error>"))
    error = b"<Error><Code>AccessDenied</Code></Error>"
    assert reply.body == b"<?xml?>\n<ErrorResponse>" + error + b"</ErrorResponse>"
