"""The stored format of encrypted objects, against a sample that must never change."""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from objstore.encryption.cipher import DataKey, unwrap_with_customer_key
from objstore.encryption.streams import RangeDecryptor
from objstore.metadata.state_machine.records import PART_CODEC, UPLOAD_CODEC
from objstore.model.encryption import CustomerKey
from objstore.model.errors import CorruptRecord

SAMPLE = json.loads((Path(__file__).parents[2] / "samples" / "encryption-v1.json").read_text())
UPLOAD = UPLOAD_CODEC.decode(base64.b64decode(SAMPLE["upload"]))
PART = PART_CODEC.decode(base64.b64decode(SAMPLE["part"]))
"""Part 7 of an SSE-C upload, with two chunks."""
CUSTOMER_KEY = bytes(range(32))
PLAIN = bytes(range(256)) * 256
MD5, SHA256 = hashlib.md5(PLAIN).digest(), hashlib.sha256(PLAIN).digest()


def test_the_sample_decrypts():
    wrapped = UPLOAD.encryption.key
    assert unwrap_with_customer_key(wrapped, CustomerKey(bytes(32))) is None
    key = DataKey(unwrap_with_customer_key(wrapped, CustomerKey(CUSTOMER_KEY)), UPLOAD.encryption)
    decryptor = RangeDecryptor(key.chunks(PART.number, PART.salt), PART.size, 0, PART.size)
    assert decryptor.decrypt(PART.body.data) == PLAIN
    assert (key.etag(MD5), key.decrypt_digest(PART.checksum.digest)) == (PART.etag, SHA256)
    with pytest.raises(CorruptRecord):
        key.decrypt_digest(SHA256)


def test_the_format_page_is_enough_to_decrypt_the_sample():
    """This follows docs/formats/encryption.md without the product's code."""

    def derive(secret, salt, info):
        return hmac.digest(hmac.digest(salt, secret, "sha256"), info + b"\1", "sha256")

    def decrypt(key, nonce, stored):
        return AESGCM(key).decrypt(nonce, stored, None)

    def unseal(secret, info, sealed):
        return decrypt(derive(secret, sealed[:16], info), bytes(12), sealed[16:])

    secret = unseal(CUSTOMER_KEY, b"objstore customer key 1", UPLOAD.encryption.key.ciphertext)
    key, stored = derive(secret, PART.salt, b"objstore chunks 1"), PART.body.data
    first = decrypt(key, bytes.fromhex("00000007 00000000000000 00"), stored[:65536])
    final = decrypt(key, bytes.fromhex("00000007 00000000000001 01"), stored[65536:])
    assert first + final == PLAIN
    assert unseal(secret, b"objstore checksum 1", PART.checksum.digest) == SHA256
    assert derive(secret, b"", b"objstore etag 1" + MD5)[:16].hex() == PART.etag
