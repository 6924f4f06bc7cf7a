"""Master keys in Vault's transit secrets engine. The keys never leave Vault."""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Mapping
from typing import Final

from objstore.encryption.vault_client import VaultClient, VaultResponse
from objstore.model.errors import CorruptRecord, KmsUnavailable, MasterKeyUnavailable, check
from objstore.model.key_ids import is_key_name

__all__ = ["Transit"]

_CIPHERTEXT: Final = re.compile(r"vault:v([0-9]{1,9}):[A-Za-z0-9+/=]{1,1024}")
_BINDING_BYTES: Final = 16
_NO_KEY_TYPE: Final = "none"
"""Vault's encrypt call creates a missing key if the token may do so. An invalid key type prevents that."""


class Transit:
    """Methods raise `KmsUnavailable` if a retry can help, and `MasterKeyUnavailable` otherwise."""

    def __init__(self, client: VaultClient, mount: str) -> None:
        self.client = client
        self._mount = mount.strip("/")

    async def latest_version(self, name: str) -> int | None:
        """Return None if there is no such key."""
        response = await self._call("keys", name)
        if response.status == 404:
            return None
        version = _data(response, name).get("latest_version")
        if not isinstance(version, int):
            raise _malformed()
        return version

    async def create(self, name: str) -> None:
        """Create a key, unless it exists."""
        _data(await self._call("keys", name, {"type": "aes256-gcm96"}), name)

    async def rotate(self, name: str) -> None:
        _data(await self._call("keys", name, {}, suffix="/rotate"), name)

    async def wrap(self, name: str, data_key: bytes, context: bytes) -> tuple[int, bytes]:
        """Return the key version that Vault used, and the ciphertext."""
        plaintext = base64.b64encode(_binding(context) + data_key).decode()
        response = await self._call("encrypt", name, {"plaintext": plaintext, "type": _NO_KEY_TYPE})
        found = _CIPHERTEXT.fullmatch(str(_data(response, name).get("ciphertext")))
        if found is None:
            raise _malformed()
        return int(found[1]), found[0].encode()

    async def unwrap(self, name: str, ciphertext: bytes, context: bytes) -> bytes:
        response = await self._decrypt(name, ciphertext)
        try:
            plaintext = base64.b64decode(_data(response, name)["plaintext"])  # type: ignore[arg-type]  # checked here
        except (KeyError, TypeError, ValueError) as error:
            raise _malformed() from error
        if plaintext[:_BINDING_BYTES] != _binding(context):
            raise CorruptRecord("a wrapped key belongs to another object")
        return plaintext[_BINDING_BYTES:]

    async def verify(self, name: str, ciphertext: bytes) -> None:
        """Raise unless Vault's key is the one that made a ciphertext. A version that Vault has retired cannot be checked."""
        response = await self._decrypt(name, ciphertext)
        if not response.mentions("too old"):
            _data(response, name)

    async def _decrypt(self, name: str, ciphertext: bytes) -> VaultResponse:
        return await self._call("decrypt", name, {"ciphertext": ciphertext.decode("latin-1")})

    async def _call(
        self, action: str, name: str, body: Mapping[str, object] | None = None, suffix: str = ""
    ) -> VaultResponse:
        check(is_key_name(name), "a key name would leave the transit mount")
        return await self.client.call(f"{self._mount}/{action}/{name}{suffix}", body)


def _binding(context: bytes) -> bytes:
    """The context is bound inside the plaintext, because not all transit key types accept associated data."""
    return hashlib.sha256(context).digest()[:_BINDING_BYTES]


def _malformed() -> KmsUnavailable:
    return KmsUnavailable(
        "Vault sent a response that is not from a transit engine: check vault_mount.",
        component="kms",
    )


def _data(response: VaultResponse, name: str) -> Mapping[str, object]:
    if response.is_ok:
        return response.data or {}
    if response.status == 403:
        cause = "the policy of the server's token forbids the call"
        step = "check vault_mount and the key name, or extend the policy"
    elif response.mentions("too old"):
        cause, step = "the needed version is retired", "lower the key's min_decryption_version"
    elif response.mentions("authentication failed") or response.mentions("too new"):
        cause = "it is not the key that this store has used under that name"
        step = "check vault_address and vault_mount, or restore the original key in Vault"
    elif response.mentions("not found") or response.mentions("unknown key type"):
        cause = "it does not exist"
        step = "check vault_address and vault_mount, or restore the key in Vault"
    else:
        cause = " ".join(" ".join(response.errors).split())[:200] or f"status {response.status}"
        step = "check that it is an encryption key without key derivation"
    raise MasterKeyUnavailable(
        f"Vault cannot use the key {name}: {cause}. An administrator must {step}."
    )
