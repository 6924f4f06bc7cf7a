"""A form on its way in: what is read before anybody is known, and what happens when it ends there."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from objstore.api.form import FormUpload
from objstore.model.errors import (
    ClientDisconnected,
    IncompleteBody,
    InvalidArgument,
    MalformedPostRequest,
    MaxPostPreDataLengthExceeded,
)
from objstore.model.instant import Instant
from objstore.s3.request import Query, RawRequest, S3Request
from objstore.s3.signature import Anonymous, Authenticator, SigningKeyCache
from objstore.service.access.identities import Identities

KEY = b'--x\r\nContent-Disposition: form-data; name="key"\r\n\r\nk\r\n'
FILE = b'--x\r\nContent-Disposition: form-data; name="file"; filename="f"\r\n\r\n'


def request(kind="multipart/form-data; boundary=x"):
    raw = RawRequest("POST", b"/box", b"", (), "http")
    return S3Request(raw, "POST", "box", None, Query((), {}), {"content-type": kind})


def opened(*messages):
    """Open a form from the server's messages; return what it stands for, its file and how many messages were asked for."""
    waiting = [message if isinstance(message, dict) else part(message) for message in messages]

    async def story():
        asked = []

        async def receive():
            asked.append(1)
            return waiting.pop(0) if waiting else part(b"", more=False)

        with ThreadPoolExecutor(1) as pool:
            form = FormUpload(request(), receive, pool)
            authenticator = Authenticator(Identities([]), SigningKeyCache())
            meant, proof = await form.open(authenticator, now=Instant(0))
            before = len(asked)
            content = bytes(await form.body.read(1 << 20))
            digests = await form.body.finish()
            return meant, proof, before, content, digests.size

    return asyncio.run(story())


def part(body, *, more=True):
    return {"type": "http.request", "body": body, "more_body": more}


def test_the_file_waits_until_it_is_wanted():
    """A refusal must not cost the upload of a gigabyte: nothing is asked for behind the message in which the file begins."""
    meant, proof, before, content, size = opened(KEY, FILE + b"a", b"b" * 9000, b"c\r\n--x--")
    assert (meant.key, before) == (b"k", 2)
    assert isinstance(proof, Anonymous)
    assert (content, size) == (b"a" + b"b" * 9000 + b"c", 9002)


@pytest.mark.parametrize(
    ("messages", "error"),
    [
        ((KEY, {"type": "http.disconnect"}), ClientDisconnected),
        ((KEY, {"type": "http.disconnect", "cause": "broken"}), IncompleteBody),
        ((KEY, b"--x--"), InvalidArgument),
        ((KEY,), MalformedPostRequest),
        ((KEY, FILE, b"cut"), MalformedPostRequest),
        ((FILE, b"f\r\n--x--"), InvalidArgument),
        ((KEY, b"f" * 30_000), MaxPostPreDataLengthExceeded),
    ],
)
def test_forms_that_do_not_arrive(messages, error):
    """Each with the cause that its sender can do something about."""
    with pytest.raises(error):
        opened(*messages)


def test_a_form_says_how_it_is_framed():
    """Before a byte of it is read."""
    with pytest.raises(MalformedPostRequest):
        FormUpload(request("multipart/form-data"), None, None)
