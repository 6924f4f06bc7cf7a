"""Decryption of MinIO's objects and system files. `docs/formats/minio.md` describes the key hierarchy. Pure."""

from __future__ import annotations

import hmac
import json
import posixpath
import re
import struct
from base64 import b64decode
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

import msgspec

from objstore.api.minio import body_encryption as bodies
from objstore.config.volumes import MINIO_NAME
from objstore.iam.errors import ValidationError
from objstore.importer.listing import CUSTOMER_KEY
from objstore.importer.minio.frames import frames
from objstore.importer.options import Secrets
from objstore.importer.records import DamageError, ItemError
from objstore.model.errors import NotImplementedByStore
from objstore.runtime.lazy_imports import aead, crypto_errors, load

__all__ = ["ObjectKey", "decrypt_config", "plain_size", "unseal"]

_SSE: Final = "x-minio-internal-server-side-encryption-"
_MULTIPART: Final = "x-minio-internal-encrypted-multipart"
_PAYLOAD_BYTES: Final = 64 * 1024
_OVERHEAD_BYTES: Final = 32
"""The header and the tag of a DARE package."""
_CIPHERS: Final = {b"\x20\x00": "AESGCM", b"\x20\x01": "ChaCha20Poly1305"}
_ESCAPES: Final = {one: f"\\u{ord(one):04x}" for one in "<>&\u2028\u2029"}
_ESCAPES.update({r"\b": r"\u0008", r"\f": r"\u000c"})
"""Where the JSON of an encryption context differs from Python's."""
_INVALID: Final = (KeyError, ValueError, RecursionError, msgspec.DecodeError)
_DAMAGED: Final = "its encrypted data is damaged"
_DAMAGED_KEY: Final = "its encryption metadata is damaged"


@dataclass(frozen=True, slots=True)
class ObjectKey:
    """The key of one version. Its methods raise `DamageError`."""

    key: bytes = field(repr=False)
    is_multipart: bool
    is_sse_kms: bool

    def decrypt(self, chunks: Iterable[bytes], part_number: int) -> Iterator[bytes]:
        """Yield the authenticated content of one part. An empty stream is valid, so the caller must check the size."""
        number = (part_number % 2**32).to_bytes(4, "little")
        return _decrypt(_derive(self.key, number) if self.is_multipart else self.key, chunks)

    def etag(self, stored: str) -> str:
        """Return the ETag that MinIO serves. It is the MD5 of the content only for a single part under SSE-S3."""
        if len(stored) <= 32 or "-" in stored:
            return stored
        if self.is_sse_kms:
            return stored[-32:]
        try:
            return _open(_derive(self.key, b"SSE-etag"), bytes.fromhex(stored)).hex()
        except ValueError as error:
            raise DamageError(_DAMAGED_KEY) from error

    def checksum(self, stored: bytes) -> bytes:
        """Decrypt the value of `x-minio-internal-crc`.

        The result is empty for a copy, which keeps the value under its original's key. MinIO then serves no checksum.
        """
        with suppress(DamageError):
            return _open(_derive(self.key, b"object-checksum"), stored)
        return b""


class _Envelope(msgspec.Struct):
    """A data key that the KMS has encrypted."""

    aead: str
    iv: bytes
    nonce: bytes
    ciphertext: bytes = msgspec.field(name="bytes")


class _FileHeader(msgspec.Struct):
    keyid: str
    kmskey: bytes
    algorithm: str
    nonce: bytes


def plain_size(encrypted_size: int) -> int:
    """Return the size of one part after decryption. Raises `DamageError` if no part can have the given size."""
    packages, rest = divmod(encrypted_size, _PAYLOAD_BYTES + _OVERHEAD_BYTES)
    if packages < 0 or 0 < rest <= _OVERHEAD_BYTES:
        raise DamageError(_DAMAGED)
    return packages * _PAYLOAD_BYTES + max(0, rest - _OVERHEAD_BYTES)


def unseal(
    secrets: Secrets, bucket: str, key: bytes, system: Mapping[str, bytes]
) -> ObjectKey | None:
    """Return the key of a version, or None if it is not encrypted. `system` has lower-case names. Raises `ItemError`."""
    fields = {name.removeprefix(_SSE): one for name, one in system.items() if name.startswith(_SSE)}
    if fields.keys() <= {"context"}:  # An unencrypted copy keeps the context of its original.
        return None
    if "sealed-key" in fields:
        raise ItemError(CUSTOMER_KEY)
    is_sse_kms = "s3-sealed-key" not in fields
    domain, name = (b"SSE-KMS", "kms-sealed-key") if is_sse_kms else (b"SSE-S3", "s3-sealed-key")
    try:
        path = posixpath.normpath(f"{bucket}/{key.decode()}")
        context = {bucket: path}
        if is_sse_kms and "context" in fields:
            context |= msgspec.json.decode(b64decode(fields["context"]), type=dict[str, str])
        key_id, envelope = fields["s3-kms-key-id"].decode(), b64decode(fields["s3-kms-sealed-key"])
        data_key = _data_key(secrets, key_id, envelope, context)
        binding = b64decode(fields["iv"]) + domain + fields["seal-algorithm"] + path.encode()
        object_key = _open(_derive(data_key, binding), b64decode(fields[name]))
    except _INVALID as error:
        raise DamageError(_DAMAGED_KEY) from error
    if len(object_key) != 32:
        raise DamageError(_DAMAGED_KEY)
    return ObjectKey(object_key, _MULTIPART in system, is_sse_kms)


def decrypt_config(secrets: Secrets, path: str, data: bytes) -> bytes:
    """Return the text of the JSON file at `path` below `.minio.sys`, whether or not it is encrypted. Raises `ItemError`."""
    with suppress(UnicodeDecodeError):
        return data.decode().encode()
    try:
        if data[:1] != b"\x01" or data[3:7] != b'\0\0{"':
            return _decrypt_as_root(secrets, bodies.salt_of(data), data)
        end = 5 + int.from_bytes(data[1:5], "little")
        header = msgspec.json.decode(data[5:end], type=_FileHeader)
        contexts = {MINIO_NAME: f"{MINIO_NAME}/{path}"}, {MINIO_NAME: path}
        key = bodies.BodyKey(bytes(32), _data_key(secrets, header.keyid, header.kmskey, *contexts))
        cipher = b"\0" if header.algorithm.startswith("AES") else b"\1"
        return bodies.decrypt(key, key.salt + cipher + header.nonce + data[end:])
    except (*_INVALID, ValidationError) as error:
        raise DamageError(_DAMAGED) from error


def _decrypt_as_root(secrets: Secrets, salt: bytes, data: bytes) -> bytes:
    if secrets.root_password:
        try:
            key = bodies.derive_key(f"{secrets.root_user}:{secrets.root_password}", salt)
        except NotImplementedByStore as error:
            raise ItemError(error.message) from error
        with suppress(ValidationError):
            return bodies.decrypt(key, data)
    raise ItemError(
        "it is encrypted with MinIO's root credentials; set MINIO_ROOT_USER and MINIO_ROOT_PASSWORD to the values that MinIO had"
    )


def _data_key(secrets: Secrets, key_id: str, sealed: bytes, *contexts: dict[str, str]) -> bytes:
    """Decrypt a data key of the built-in KMS. KES uses the same formats, so only the key's name tells them apart."""
    key_id = key_id.removeprefix("arn:aws:kms:")[:200]
    subject = f"it is encrypted with the KMS key {key_id}"
    if_external = "if KES has that key, import from the running MinIO"
    if not secrets.kms_key:
        raise ItemError(f"{subject}; set MINIO_KMS_SECRET_KEY, or, {if_external}")
    given = re.fullmatch(r"([^:]*):([A-Za-z0-9+/]{43}=)", secrets.kms_key.strip())
    if not given:
        raise ItemError(f"{subject}; MINIO_KMS_SECRET_KEY must be NAME:KEY with 32 bytes in base64")
    try:
        envelope = msgspec.json.decode(sealed, type=_Envelope)
    except _INVALID:
        envelope = _Envelope("AES", sealed[-28:-12], sealed[-12:], sealed[:-28])
    master = b64decode(given[2])
    cipher = (
        aead.AESGCM(_derive(master, envelope.iv))
        if envelope.aead.startswith("AES")
        else aead.ChaCha20Poly1305(_hchacha20(master, envelope.iv))
    )
    for context in contexts:
        text = json.dumps(context, ensure_ascii=False, separators=(",", ":"), sort_keys=True)
        text = re.sub(r"\\.|[<>&\u2028\u2029]", lambda one: _ESCAPES.get(one[0], one[0]), text)
        with suppress(crypto_errors.InvalidTag):
            return cipher.decrypt(envelope.nonce, envelope.ciphertext, text.encode())
    if given[1] != key_id:
        raise ItemError(f"{subject}, but MINIO_KMS_SECRET_KEY names another key; {if_external}")
    raise ItemError(f"{subject}, but MINIO_KMS_SECRET_KEY is wrong; set the value that MinIO had")


def _hchacha20(key: bytes, nonce: bytes) -> bytes:
    """HChaCha20 is the first and last row of a ChaCha20 block, before the initial state is added."""
    ciphers = load("cryptography.hazmat.primitives.ciphers")
    stream = ciphers.Cipher(ciphers.algorithms.ChaCha20(key, nonce), None).encryptor()
    rows = struct.unpack("<4I32x4I", stream.update(bytes(64)))
    initial = struct.unpack("<8I", b"expand 32-byte k" + nonce)
    return struct.pack("<8I", *((a - b) % 2**32 for a, b in zip(rows, initial, strict=True)))


def _decrypt(key: bytes, chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Decrypt a DARE 2.0 stream. All packages have the cipher and the random value of the first."""
    packages = frames(chunks, lambda one: int.from_bytes(one[2:], "little") + 1 + _OVERHEAD_BYTES)
    cipher, first, is_final = None, 0, False
    for number, package in enumerate(packages):
        random = int.from_bytes(package[4:16], "little")
        if number == 0 and package[:2] in _CIPHERS:
            cipher, first = getattr(aead, _CIPHERS[package[:2]])(key), random
        if cipher is None or is_final or random | 0x80 != first | 0x80:
            raise DamageError(_DAMAGED)
        is_final, nonce = bool(random & 0x80), (random ^ number << 64).to_bytes(12, "little")
        try:
            yield cipher.decrypt(nonce, memoryview(package)[16:], package[:4])
        except crypto_errors.InvalidTag as error:
            raise DamageError(_DAMAGED) from error
    if cipher is not None and not is_final:
        raise DamageError("its encrypted data is truncated")


def _open(key: bytes, sealed: bytes) -> bytes:
    return b"".join(_decrypt(key, [sealed]))


def _derive(key: bytes, purpose: bytes) -> bytes:
    return hmac.digest(key, purpose, "sha256")
