"""Addresses of shared objects, held against an independent signer."""

from __future__ import annotations

from datetime import UTC, datetime
from urllib.parse import parse_qsl, urlsplit

import pytest

from objstore.admin.access.shares import presigned_url
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey
from objstore.testing.raw_client import RawCall, RawClient

MOMENT = datetime(2026, 12, 24, 12, 3, tzinfo=UTC)


@pytest.mark.parametrize("version_id", [None, "v/1="])
@pytest.mark.parametrize("key", [b"a.txt", "中 文/a+b%&?.txt".encode(), b"//x"])
def test_the_signature_is_the_one_that_clients_make(key, version_id) -> None:
    """A link is sent by mail: one that does not open is found out by somebody who cannot mend it."""
    url = presigned_url(
        "https://s3.example:81",
        "box",
        ObjectKey(key),
        version_id=version_id,
        access_key="AKIA",
        secret="secret",
        region="eu-west-1",
        signed_at=Instant(int(MOMENT.timestamp() * 1000)),
        expires_s=60,
    )
    parts = urlsplit(url)
    query = () if version_id is None else (("versionId", version_id),)
    client = RawClient("s3.example", 81, "AKIA", "secret", region="eu-west-1")
    call = client.presigned(RawCall("GET", parts.path, query), expires_s=60, at=MOMENT)
    assert dict(parse_qsl(parts.query)) == dict(call.query)
