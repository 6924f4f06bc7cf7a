"""Questions to the partitions of another node: what two versions understand of each other."""

from __future__ import annotations

import msgspec

from objstore.metadata.nodes.requests import arguments_decoder
from tests.kit.catalogues.commands import bucket_record


def test_a_question_of_a_newer_node_is_understood() -> None:
    """In a rolling upgrade it may say more than this node knows."""
    said = {"bucket": bucket_record(), "of the next version": 1}
    data = msgspec.msgpack.encode(said)
    assert arguments_decoder("usage").decode(data).bucket == bucket_record()


def test_what_an_older_node_does_not_say_has_a_default() -> None:
    """The other way round: a parameter that was added since."""
    data = msgspec.msgpack.encode({"bucket": bucket_record(), "key": b"k"})
    assert arguments_decoder("find").decode(data).version_id is None
