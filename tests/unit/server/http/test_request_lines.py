"""Raw UTF-8 in request lines, wherever in a read they begin."""

from __future__ import annotations

import asyncio
from urllib.parse import unquote

import pytest
from hypothesis import given
from hypothesis import strategies as st

from objstore.server.http.request_lines import decoded_path

RAW = "GET /b/é HTTP/1.1\r\nHost: h\r\nx-amz-meta-a: ü\r\n\r\n".encode()
PLAIN = b"GET /b HTTP/1.1\r\nHost: h\r\n\r\n"
BODY = b"\xff\r\nGET /\xc3\xa9 HTTP/1.1\r\n\r\n"
SIZED = b"PUT /s HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%b" % (len(BODY), BODY)
CHUNKED = (
    b"PUT /c HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%b\r\n0\r\n\r\n"
    % (
        len(BODY),
        BODY,
    )
)


@pytest.mark.parametrize(
    ("first", "cut"),
    [(first, cut) for first in (PLAIN, RAW, SIZED) for cut in (0, 1, len(RAW) - 9, len(RAW) - 40)]
    + [(CHUNKED, 0)],
)
def test_a_raw_target_behind_another_request_is_answered(connect, first, cut) -> None:
    """The connection ended there. Bodies and headers that look alike stay as they are, wherever a read ends."""
    seen = []

    async def app(scope, receive, send) -> None:
        body = b""
        while (message := await receive()).get("more_body"):
            body += message["body"]
        seen.append((scope["raw_path"], body + message.get("body", b"")))
        assert (b"x-amz-meta-a", "ü".encode()) in scope["headers"] or b"c3" not in scope[
            "raw_path"
        ].lower()
        await send(
            {"type": "http.response.start", "status": 200, "headers": [(b"Content-Length", b"0")]}
        )
        await send({"type": "http.response.body", "body": b""})

    async def scenario() -> None:
        wire = connect(app)
        sent = first + RAW + RAW
        end = len(sent) - cut
        await wire.send(sent[:end], sent[end:])
        await wire.settle()
        assert wire.statuses == [200] * 3

    asyncio.run(scenario())
    path = first.split()[1].replace("é".encode(), b"%C3%A9")
    body = b"" if first in {PLAIN, RAW} else BODY
    assert seen == [(path, body), *[(b"/b/%C3%A9", b"")] * 2]


@pytest.mark.parametrize("first", [b"\r\n", "GET /é HTTP/1.1\r\nHost: h\r\n\r\n".encode()])
def test_a_read_may_end_just_before_the_raw_bytes(connect, first) -> None:
    async def app(scope, receive, send) -> None:
        await send({"type": "http.response.start", "status": 204, "headers": []})
        await send({"type": "http.response.body"})

    async def scenario() -> None:
        wire = connect(app)
        start = (first, RAW[:7]) if first.isascii() else (first + RAW[:7],)
        await wire.send(*start, RAW[7:])
        assert set(wire.statuses) == {204}

    asyncio.run(scenario())


@given(st.text("%/=+4aAc3G_ \n", max_size=12))
def test_the_path_is_decoded_as_by_the_standard_library(path) -> None:
    assert decoded_path(path.encode()) == unquote(path)
