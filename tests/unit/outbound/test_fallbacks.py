"""What a store's errors mean, and which optional parts of a request are left out."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from objstore.outbound.errors import OutboundError
from objstore.outbound.fallbacks import Extra, Fallbacks
from objstore.outbound.regions import Route
from objstore.outbound.rejections import is_final, is_unsupported
from objstore.outbound.s3_response import Response, s3_error

pytestmark = pytest.mark.anyio

A, B, C = (Extra(name, "", (f"x-{name}",), varies=True) for name in "abc")


def error(status, code="", message="", **headers):
    body = f"<Error><Code>{code}</Code><Message>{message}</Message></Error>"
    return s3_error(Response(status, headers, body.encode()), "x-a.example.com")


class Store:
    def __init__(self, rejected, reply):
        self.rejected, self.reply, self.requests, self.now_s = rejected, reply, 0, 0
        self.fallbacks = Fallbacks(SimpleNamespace(monotonic_s=lambda: self.now_s))

    async def omitted(self, **options):
        async def send(omitted):
            self.requests += 1
            for extra in self.rejected:
                if extra not in omitted:
                    raise self.reply(extra)

        self.requests = 0
        return set((await self.fallbacks.attempt([A, B, C], send, **options))[1])


@pytest.mark.parametrize("rejected", [[], [B], [C, A], [A, B, C]])
@pytest.mark.parametrize(
    ("reply", "is_remembered"),
    [
        (lambda extra: error(400, "InvalidArgument", f"No X-{extra.name}"), True),
        (lambda _: error(501, "NotImplemented"), True),
        (lambda _: error(400, "InvalidArgument"), False),
    ],
)
async def test_only_rejected_extras_are_left_out(rejected, reply, is_remembered):
    store = Store(rejected, reply)
    assert await store.omitted() == set(rejected)
    store.rejected = []
    assert await store.omitted() == set(rejected if is_remembered else [])
    assert store.requests == 1
    store.now_s = 3601
    assert await store.omitted() == set()


async def test_a_failure_teaches_nothing():
    store = Store([Extra("required", "")], lambda _: error(501, "NotImplemented"))
    for guesses, requests in ((True, 8), (False, 1)):
        with pytest.raises(OutboundError):
            await store.omitted(guesses=guesses)
        assert store.requests == requests
    assert not store.fallbacks.used


@pytest.mark.parametrize(
    ("status", "code", "meaning"),
    [
        (501, "NotImplemented", (True, True)),
        (400, "InvalidRequest", (True, True)),
        (400, "", (True, False)),
        (400, "MetadataTooLarge", (False, True)),
        (400, "ExpiredToken", (False, False)),
        (400, "RequestTimeout", (False, False)),
        (400, "KMS.DisabledException", (False, False)),
        (403, "AccessDenied", (False, False)),
        (429, "TooManyRequests", (False, False)),
    ],
)
def test_errors_of_the_request_are_told_from_others(status, code, meaning):
    assert (is_unsupported(error(status, code)), is_final(error(status, code))) == meaning


@pytest.mark.parametrize(
    ("host", "reply", "expected"),
    [
        (
            "s3.wasabisys.com",
            error(307, location="https://s3.eu-central-2.wasabisys.com/b/k"),
            ("s3.eu-central-2.wasabisys.com", "eu-central-2"),
        ),
        (
            "s3.eu-west-1.wasabisys.com",
            error(307, location="https://s3.wasabisys.com/b"),
            ("s3.us-east-1.wasabisys.com", "us-east-1"),
        ),
        (
            "s3.example.com",
            error(307, location="https://s3.eu-west-1.wasabisys.com/b"),
            ("s3.example.com", "eu-west-1"),
        ),
        (
            "s3.example.com",
            error(400, "AuthorizationHeaderMalformed", "the region 'a' is wrong; expecting 'b-1'"),
            ("s3.example.com", "b-1"),
        ),
        ("a.r2.example.com", error(400, "InvalidRegionName"), ("a.r2.example.com", "auto")),
    ],
)
def test_the_region_is_taken_from_any_part_of_an_error(host, reply, expected):
    assert Route(host, "first").in_region(reply.region) == expected
