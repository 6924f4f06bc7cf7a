"""TLS certificates for peer connections, derived from the cluster secret alone.

Every node derives the same authority from the secret (HKDF to an Ed25519 key) and signs a certificate for itself, anew at each
start. Both sides of a connection verify the other's against that authority and nothing else. No certificate expires: it goes
with the process that made it, a secret goes by being taken out of the file, and no clock that is wrong cuts a node off.

    HKDF-SHA256(secret, info)     info
    key of the authority          "objstore cluster authority 1"
    `secret_id`, 8 bytes          "objstore cluster id 1"

A node that calls says the id in the clear, so that the other one answers with the right certificate while a secret is changed.

Another program, as etcd, has one certificate for all. While there are two secrets the authority of the first one signs it, that
of the other one vouches for the first, and both are trusted: so it gets on with programs that know either of the two.
"""

from __future__ import annotations

import os
import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from ipaddress import ip_address
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from objstore import machine
from objstore.cluster.peers.secret import ClusterSecret

__all__ = [
    "SECRET_ID_BYTES",
    "Credentials",
    "credentials_of",
    "files_for",
    "program_caller",
    "secret_id",
]

SECRET_ID_BYTES: Final = 8

_AUTHORITY_INFO: Final = b"objstore cluster authority 1"
_ID_INFO: Final = b"objstore cluster id 1"
_AUTHORITY: Final = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "objstore cluster")])
_NODE: Final = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "objstore node")])
_FROM: Final = datetime(2000, 1, 1, tzinfo=UTC)
_FOR_EVER: Final = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
"""RFC 5280, 4.1.2.5: no expiration date."""


@dataclass(frozen=True, slots=True)
class Credentials:
    """One secret, ready for connections of both directions."""

    secret_id: bytes
    """Tells which secret is meant, and nothing about it."""
    calling: ssl.SSLContext
    answering: ssl.SSLContext


def secret_id(secret: ClusterSecret) -> bytes:
    """Return what a secret is called on the wire."""
    return _derive(secret, _ID_INFO, SECRET_ID_BYTES)


def credentials_of(secret: ClusterSecret) -> Credentials:
    """Derive the authority and make a certificate of this process; takes a few milliseconds."""
    trusted, chain = _authorities([secret], Encoding.DER), _chain([secret])
    calling, answering = (
        _context(protocol, trusted, chain)
        for protocol in (ssl.PROTOCOL_TLS_CLIENT, ssl.PROTOCOL_TLS_SERVER)
    )
    return Credentials(secret_id(secret), calling, answering)


def files_for(secrets: Sequence[ClusterSecret], hosts: Sequence[str]) -> tuple[bytes, bytes]:
    """Return the authorities, and a key with certificates, as PEM: for another program, which looks at the names in it, too."""
    return _authorities(secrets, Encoding.PEM), _chain(secrets, hosts)


def program_caller(secrets: Sequence[ClusterSecret]) -> ssl.SSLContext:
    """Return what to call programs with that have such files."""
    return _context(ssl.PROTOCOL_TLS_CLIENT, _authorities(secrets, Encoding.DER), _chain(secrets))


def _authorities(secrets: Sequence[ClusterSecret], encoding: Encoding) -> bytes:
    keys = map(_authority_key, secrets)
    found = (_certificate(_AUTHORITY, key.public_key(), key) for key in keys)
    return b"".join(authority.public_bytes(encoding) for authority in found)


def _chain(secrets: Sequence[ClusterSecret], hosts: Sequence[str] = ()) -> bytes:
    """Return a new key with its certificate, and what the authorities of further secrets say for the one that signed it."""
    authority_key, *others = map(_authority_key, secrets)
    own_key = Ed25519PrivateKey.generate()
    vouched = (_certificate(_AUTHORITY, authority_key.public_key(), other) for other in others)
    chain = [_certificate(_NODE, own_key.public_key(), authority_key, hosts), *vouched]
    key = own_key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return key + b"".join(each.public_bytes(Encoding.PEM) for each in chain)


def _authority_key(secret: ClusterSecret) -> Ed25519PrivateKey:
    return Ed25519PrivateKey.from_private_bytes(_derive(secret, _AUTHORITY_INFO, 32))


def _derive(secret: ClusterSecret, info: bytes, length: int) -> bytes:
    return HKDF(SHA256(), length, salt=None, info=info).derive(secret.value)


def _certificate(
    subject: x509.Name,
    key: Ed25519PublicKey,
    authority_key: Ed25519PrivateKey,
    hosts: Sequence[str] = (),
) -> x509.Certificate:
    is_authority = subject == _AUTHORITY
    is_root = key == authority_key.public_key()
    issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(authority_key.public_key())
    both_sides = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    builder = (
        x509.CertificateBuilder(_AUTHORITY, subject, key)
        .serial_number(1 if is_root else x509.random_serial_number())
        .not_valid_before(_FROM)
        .not_valid_after(_FOR_EVER)
        .add_extension(x509.BasicConstraints(ca=is_authority, path_length=None), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
        .add_extension(issuer, critical=False)
    )
    if not is_authority:
        builder = builder.add_extension(x509.ExtendedKeyUsage(both_sides), critical=False)
    if hosts:
        names = x509.SubjectAlternativeName([_name_of(host) for host in hosts])
        builder = builder.add_extension(names, critical=False)
    return builder.sign(authority_key, None)


def _name_of(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _context(protocol: int, trusted: bytes, chain: bytes) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False  # who has the secret is a node, wherever it is
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(cadata=trusted)
    _load_chain(context, chain)
    return context


def _load_chain(context: ssl.SSLContext, chain: bytes) -> None:
    """Hand over key and certificate, for which `ssl` wants a file: one in memory, so that no drive ever holds the key."""
    descriptor = machine.shared_memory(len(chain))
    try:
        os.pwrite(descriptor, chain, 0)
        context.load_cert_chain(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)
