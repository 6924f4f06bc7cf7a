"""The host ID that every response carries in `x-amz-id-2`. A store recognizes its own responses by it. Pure.

Its second half is the same in all processes of a store. A standalone server chooses it at random when it starts, so a copy of
its directories counts as another store. A cluster derives it from its ID, which a restore replaces.
"""

from __future__ import annotations

import base64
import hashlib
from typing import Final

__all__ = ["HOST_ID_BYTES", "is_same_store", "new_host_id"]

HOST_ID_BYTES: Final = 24
_HALF: Final = HOST_ID_BYTES // 2


def new_host_id(random: bytes, cluster_id: str) -> bytes:
    """`cluster_id` is empty for a standalone server."""
    if not cluster_id:
        return random
    return random[:_HALF] + hashlib.sha256(cluster_id.encode()).digest()[:_HALF]


def is_same_store(own: bytes, header: str) -> bool:
    return header.endswith(base64.b64encode(own[_HALF:]).decode())
