"""Names of master keys, and the key IDs by which clients refer to them."""

from __future__ import annotations

import re
from typing import Final

__all__ = ["KEY_NAME_RULE", "is_key_name", "key_arn", "key_name", "names_default_key"]

KEY_NAME_RULE: Final = (
    "1 to 128 letters, digits, `.`, `_` and `-`, with a letter or digit at each end"
)

_NAME: Final = r"[A-Za-z0-9](?:[A-Za-z0-9._-]{0,126}[A-Za-z0-9])?"
"""A name is one segment of a URL path or of a control store key, and never needs escaping."""
_ARN: Final = r"arn:[a-z-]{1,16}:kms:[a-z0-9-]{0,63}:[0-9]{0,20}:"
_KEY_NAME: Final = re.compile(_NAME)
_KEY_ID: Final = re.compile(rf"(?:{_ARN}key/|(?:{_ARN})?alias/|arn:aws:kms:)?({_NAME})")
"""`arn:aws:kms:NAME` is MinIO's form."""
_MANAGED_ALIAS: Final = re.compile(rf"(?:(?:{_ARN})?alias/aws/s3|aws/s3)?")


def is_key_name(text: str) -> bool:
    return _KEY_NAME.fullmatch(text) is not None


def key_name(key_id: str) -> str | None:
    """Return the name in a name, alias or ARN, or None if the ID is malformed. The region and account of an ARN are ignored."""
    found = _KEY_ID.fullmatch(key_id)
    return None if found is None else found[1]


def names_default_key(key_id: str) -> bool:
    """Return whether an ID is empty or the alias of the key that AWS manages for S3."""
    return _MANAGED_ALIAS.fullmatch(key_id) is not None


def key_arn(name: str, region: str) -> str:
    return f"arn:aws:kms:{region}:000000000000:key/{name}"
