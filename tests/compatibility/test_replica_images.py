"""The replica image format: tables, columns and their order. Nodes of different versions compare its digests."""

from __future__ import annotations

import hashlib
import tarfile
from contextlib import closing

import apsw

from tests.compatibility.released import SAMPLES
from tests.kit.catalogues.digests import digest_of

RELEASED_DIGEST = "6fc21317e660cf00048fe824994a305ba29f336ba834180fda190a1bcb09ff6a"
"""What fadf873 computes for the sample store."""


def test_partition_digests_match_the_release(tmp_path):
    with tarfile.open(SAMPLES / "store-single.tar.xz") as archive:
        for member in archive:
            if "/catalog.sqlite" in member.name:
                (tmp_path / member.name.rpartition("/")[2]).write_bytes(
                    archive.extractfile(member).read()
                )
    with closing(apsw.Connection(str(tmp_path / "catalog.sqlite"))) as catalog:
        digests = b"".join(digest_of(catalog, partition) for partition in range(256))
    assert hashlib.sha256(digests).hexdigest() == RELEASED_DIGEST
