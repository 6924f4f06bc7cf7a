"""Enforcement of a bucket's encryption configuration. Pure.

A gateway applies the configuration from its own copy, which can be stale. The partition's copy is authoritative.
"""

from __future__ import annotations

from objstore.model.buckets.settings import BucketSettings
from objstore.model.encryption import DefaultEncryption, Encryption, EncryptionMode
from objstore.model.errors import AccessDenied, EncryptionDefaultChanged

__all__ = ["check_blocked", "check_encryption"]


def check_encryption(settings: BucketSettings | None, encryption: Encryption | None) -> None:
    """Reject a new object or upload whose encryption does not satisfy the bucket's encryption configuration."""
    default = None if settings is None else settings.encryption
    if default is None:
        return
    if encryption is not None:
        check_blocked(default, encryption.mode)
    elif default.mode is not None:
        raise EncryptionDefaultChanged


def check_blocked(default: DefaultEncryption, mode: EncryptionMode | None) -> None:
    """Reject an SSE-C write if the bucket blocks SSE-C. Gateways also call this, before they read the request body."""
    if mode is EncryptionMode.CUSTOMER and default.blocks_customer_keys:
        raise AccessDenied(
            "This bucket has blocked upload requests that specify Server Side Encryption with "
            "Customer provided keys (SSE-C). Please specify a different server-side encryption type."
        )
