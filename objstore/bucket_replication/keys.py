"""The check that a destination keeps a key as sent.

Some stores treat a key as a path. MinIO stores `/report` as `report`, so a write or a delete marker would hide another object.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Mapping
from typing import Final

from objstore.bucket_replication.transfer import Uploader
from objstore.outbound.errors import OutboundError

__all__ = ["is_unusual", "keeps_key"]

_UNCLEAN_PATH: Final = re.compile(rb"\A/|//|(\A|/)\.\.?(/|\Z)")
_UNUSUAL: Final = re.compile(rb"\\|\A\s|[\s/]\Z")
_MINIO_FOLDER: Final = b"__XLDIR__"
"""MinIO stores the key `a/` as `a__XLDIR__`."""


def is_unusual(key: bytes) -> bool:
    """Return whether a store may take a key for another one."""
    if _UNCLEAN_PATH.search(key) or _UNUSUAL.search(key) or key.endswith(_MINIO_FOLDER):
        return True
    return not unicodedata.is_normalized("NFC", key.decode())


async def keeps_key(
    uploader: Uploader, key: bytes, headers: Mapping[str, str], *, is_minio: bool
) -> bool:
    """Open and abort a multipart upload for an unusual key. That changes no object, and the response names the stored key."""
    if not is_unusual(key):
        return True
    is_clean = _UNCLEAN_PATH.search(key) is None
    if is_minio and (not is_clean or key.endswith(_MINIO_FOLDER)):
        return False
    try:
        response = await uploader.client.request(
            "POST", uploader.remote, key, query={"uploads": ""}, headers=headers
        )
    except OutboundError as error:
        # Stores that reject the upload, for example for a folder key, can still take a single write.
        if error.status in {405, 501} or (is_clean and error.status in {400, 403}):
            return is_clean
        raise
    document = response.document("InitiateMultipartUploadResult")
    fields = {child.name: child.text for child in document.children}
    if not fields.get("UploadId"):  # An abort without an ID could delete an object.
        return False
    await uploader.abort(key, fields["UploadId"])
    return fields.get("Key") == key.decode()
