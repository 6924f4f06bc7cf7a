"""HighwayHash, S2 and decryption. Real MinIO servers wrote the values in `codec_vectors.json`."""

from __future__ import annotations

import hashlib
import json
from base64 import b64decode
from pathlib import Path

import pytest

from objstore.api.minio.body_encryption import derive_key, encrypt
from objstore.importer.minio.encryption import (
    ObjectKey,
    decrypt_config,
    plain_size,
    unseal,
)
from objstore.importer.minio.highwayhash import bitrot_hash
from objstore.importer.minio.s2 import decompress
from objstore.importer.options import Secrets
from objstore.importer.records import DamageError, ItemError
from objstore.model.checksums.crcs import crc32c
from objstore.runtime.lazy_imports import aead

VECTORS = json.loads(Path(__file__).with_name("codec_vectors.json").read_text())
SECRETS = Secrets(kms_key="test:" + "A" * 43 + "=")
SNAPPY = b"\xff\x06\0\0sNaPpY"


def bytewise(data):
    return [bytes([one]) for one in data]


def key_of(vector, secrets=SECRETS):
    system = {name: value.encode() for name, value in vector["system"].items()}
    return unseal(secrets, "box", vector["key"].encode(), system)


def frame(kind, block, content):
    crc = crc32c(content)
    body = (((crc >> 15 | crc << 17) + 0xA282EAD8) % 2**32).to_bytes(4, "little") + block
    return bytes([kind]) + len(body).to_bytes(3, "little") + body


def test_hashes_match_for_every_length_of_the_last_packet():
    hashes = b"".join(bitrot_hash(bytes(range(size))) for size in range(1, 100))
    assert hashlib.sha256(hashes).hexdigest() == VECTORS["hashes"]


def test_a_compressed_object_is_exact_or_rejected():
    stream = b64decode(VECTORS["compressed"])
    content = b"hello, world. " * 400 + bytes(70000) + b"ab" * 90
    assert b"".join(decompress(bytewise(stream))) == content
    for at in range(11, len(stream)):
        for damaged in (stream[:at], stream[:at] + bytes([stream[at] ^ 0xFF]) + stream[at + 1 :]):
            with pytest.raises(DamageError):
                list(decompress([damaged]))


def test_snappy_frames_padding_and_wide_offsets():
    compressed = frame(0, b"\x0b\xf0\x01ab\x13\x02\0\0\0\x01\0", b"abababababa")
    stream = [SNAPPY, frame(1, b"x", b"x"), b"\xfe\1\0\0?", SNAPPY, compressed, b"\x99\0\0\0"]
    assert list(decompress(stream)) == [b"x", b"abababababa"]
    huge = frame(0, b"\x85\x80\x80\x02\0a\x01\x01\x1d\0\xfc\xff\x3e", b"a" * (2**22 + 5))
    for invalid in ([compressed], [SNAPPY, b"\2\0\0\0"], [SNAPPY, huge]):
        with pytest.raises(DamageError):
            list(decompress(invalid))


@pytest.mark.parametrize("vector", VECTORS["objects"], ids=lambda one: one["key"][:12])
def test_an_encrypted_object_reads_as_minio_served_it(vector):
    key, stored = key_of(vector), b64decode(vector["stored"])
    assert b"".join(key.decrypt(bytewise(stored), vector["part"])).decode() == vector["content"]
    assert plain_size(len(stored)) == len(vector["content"])
    assert key.etag(vector["stored_etag"]) == vector["etag"]
    checksum = key.checksum(b64decode(vector["stored_crc"]))
    assert b64decode(vector["crc"]) in checksum if vector["crc"] else not checksum
    with pytest.raises(ItemError):
        key_of(vector | {"key": "another"})


@pytest.mark.parametrize(
    ("kms_key", "reason"),
    [
        ("", "set MINIO_KMS_SECRET_KEY"),
        ("test:short", "must be NAME:KEY"),
        ("test:" + "E" * 43 + "=", "is wrong"),
        ("other:" + "E" * 43 + "=", "names another key; if KES"),
    ],
)
def test_an_unusable_kms_key_is_not_reported_as_damage(kms_key, reason):
    with pytest.raises(ItemError, match=reason) as raised:
        key_of(VECTORS["objects"][0], Secrets(kms_key=kms_key))
    assert raised.type is ItemError


def test_only_a_version_without_encryption_metadata_is_plain():
    assert unseal(SECRETS, "box", b"a", {"x-minio-internal-crc": b""}) is None
    for name, reason in {"sealed-key": "SSE-C", "iv": "damaged"}.items():
        with pytest.raises(ItemError, match=reason):
            unseal(SECRETS, "box", b"a", {f"x-minio-internal-server-side-encryption-{name}": b""})


def test_packages_cannot_be_reordered_dropped_or_spliced():
    def package(number, first_byte):
        header, random = b"\x20\x01\0\0", bytes([first_byte]) + bytes(11)
        nonce = random[:8] + number.to_bytes(4, "little")
        return header + random + aead.ChaCha20Poly1305(bytes(32)).encrypt(nonce, b"x", header)

    key = ObjectKey(bytes(32), is_multipart=False, is_sse_kms=False)
    a, b, last = package(0, 0), package(1, 0), package(2, 0x80)
    assert b"".join(key.decrypt([a + b + last], 1)) == b"x" * 3
    spliced, extended = [a, package(1, 1), last], [a, package(1, 0x80), last]
    for stream in ([b, a, last], [a, last], [a, b], [a, b, last[:-1]], spliced, extended):
        with pytest.raises(DamageError):
            list(key.decrypt(stream, 1))


@pytest.mark.parametrize("cipher", VECTORS["user"])
def test_a_system_file_under_the_kms_key(cipher):
    path, data = "config/iam/users/ann/identity.json", b64decode(VECTORS["user"][cipher])
    assert b'"ann-secret"' in decrypt_config(SECRETS, path, data)
    with pytest.raises(DamageError):
        decrypt_config(SECRETS, path, data[:-1])


def test_a_system_file_under_the_root_credentials():
    data = encrypt(derive_key("root:password"), b"{}")
    assert decrypt_config(Secrets("root", "password"), "a", data) == b"{}"
    with pytest.raises(ItemError, match="MINIO_ROOT_PASSWORD"):
        decrypt_config(SECRETS, "a", data)
