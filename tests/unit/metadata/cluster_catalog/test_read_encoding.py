"""Compatibility of catalog read requests between releases."""

from __future__ import annotations

import msgspec

from objstore.metadata.cluster_catalog.read_encoding import arguments_decoder
from tests.kit.catalogues.commands import bucket_record


def test_request_with_unknown_argument_is_decoded() -> None:
    """A newer node can send one during a rolling upgrade."""
    said = {"bucket": bucket_record(), "of the next version": 1}
    data = msgspec.msgpack.encode(said)
    assert arguments_decoder("usage").decode(data).bucket == bucket_record()


def test_request_without_optional_argument_gets_the_default() -> None:
    """An older node does not send parameters that were added later."""
    data = msgspec.msgpack.encode({"bucket": bucket_record(), "key": b"k"})
    assert arguments_decoder("find").decode(data).version_id is None
