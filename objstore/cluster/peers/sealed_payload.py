"""Large payloads of a bulk connection, encrypted with AES-256-GCM and sent between its TLS records.

The `ssl` module handles one record of 16 KiB per call, and each call polls the socket and gives up the GIL. Here a call handles
256 KiB. Each payload has a random key of its own, which is sent inside TLS, so the nonce can be constant, and a payload cannot be
replayed or reordered. OpenSSL never reads beyond the record that it needs, so it does not consume these bytes.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Sequence
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from objstore.model.errors import CorruptRecord
from objstore.model.limits import KIB
from objstore.rpc.client import Buffer

__all__ = ["KEY_BYTES", "STEP_BYTES", "receive_sealed", "send_sealed"]

KEY_BYTES: Final = 32
_TAG_BYTES: Final = 16
STEP_BYTES: Final = 256 * KIB
"""The size of the scratch buffer, which stays in the CPU cache."""


def send_sealed(
    connected: socket.socket, key: bytes, payload: Sequence[Buffer], scratch: memoryview
) -> None:
    """Send the ciphertext of a payload, then its tag. The key must never be used again."""
    cipher = _cipher(key).encryptor()
    for part in payload:
        for start in range(0, len(part), len(scratch)):
            size = cipher.update_into(memoryview(part)[start : start + len(scratch)], scratch)
            socket.socket.sendall(connected, scratch[:size])
    cipher.finalize()
    socket.socket.sendall(connected, cipher.tag)


def receive_sealed(
    fill: Callable[[memoryview], None], key: bytes, target: memoryview, scratch: memoryview
) -> None:
    """Decrypt the bytes that `fill` reads into `target`. After `CorruptRecord`, the target must not be used."""
    cipher = _cipher(key).decryptor()
    for start in range(0, len(target), len(scratch)):
        step = scratch[: len(target) - start]
        fill(step)
        cipher.update_into(step, target[start:])
    fill(scratch[:_TAG_BYTES])
    try:
        cipher.finalize_with_tag(bytes(scratch[:_TAG_BYTES]))
    except InvalidTag as error:
        raise CorruptRecord("a payload was changed in transit") from error


def _cipher(key: bytes) -> Cipher[modes.GCM]:
    return Cipher(algorithms.AES(key), modes.GCM(bytes(12)))
