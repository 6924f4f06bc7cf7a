"""TLS certificates for peer connections, derived from the cluster secret alone.

Every node derives the same certificate authority (CA) from the secret, with HKDF and Ed25519, and issues itself a new certificate
at each start. Both sides of a connection trust only that CA. Certificates never expire, so a wrong clock cannot cut a node off. A
certificate's private key exists only in the node's process. To revoke a secret, an operator removes it from the secret file.

    HKDF-SHA256(secret, info)     info
    private key of the CA         "objstore cluster authority 1"
    `secret_id`, 8 bytes          "objstore cluster id 1"

The dialing node sends the secret ID in plaintext, so that the listener presents the matching certificate during a rotation.

An etcd member, in contrast, presents the same certificate to all peers. During a rotation, the first secret's CA signs that
certificate, the second secret's CA cross-signs the first CA, and both CAs are trusted. So the member can connect to members that
know either secret.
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

from objstore.cluster.peers.handshake import SECRET_ID_BYTES
from objstore.cluster.peers.secret import ClusterSecret
from objstore.operating_system import machine

__all__ = [
    "Credentials",
    "credentials_of",
    "etcd_client_context",
    "etcd_pem_files",
    "secret_id",
]

_AUTHORITY_INFO: Final = b"objstore cluster authority 1"
_ID_INFO: Final = b"objstore cluster id 1"
_AUTHORITY: Final = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "objstore cluster")])
_NODE: Final = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "objstore node")])
_OP_ENABLE_KTLS: Final = 1 << 3
"""`openssl.cnf` may enable kernel TLS, which breaks `sealed_payload`. Python 3.11 has no name for the option."""
_FROM: Final = datetime(1970, 1, 1, tzinfo=UTC)
"""The start of each certificate's validity. It is 1970 because a machine without a hardware clock boots with that date."""
_FOR_EVER: Final = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
"""The certificate expiry date that means "never expires" (RFC 5280, 4.1.2.5)."""


@dataclass(frozen=True, slots=True)
class Credentials:
    """The client and server TLS contexts for one cluster secret."""

    secret_id: bytes
    """An identifier of the cluster secret that does not reveal the secret."""
    client_context: ssl.SSLContext
    server_context: ssl.SSLContext


def secret_id(secret: ClusterSecret) -> bytes:
    """Return the public identifier of a cluster secret. A dialing node sends it in plaintext before the TLS handshake."""
    return _derive(secret, _ID_INFO, SECRET_ID_BYTES)


def credentials_of(secret: ClusterSecret) -> Credentials:
    """Return TLS contexts with a new certificate, signed by the CA derived from the cluster secret. Takes a few milliseconds."""
    trusted, chain = _authorities([secret], Encoding.DER), _chain([secret])
    client_context, server_context = (
        _context(protocol, trusted, chain)
        for protocol in (ssl.PROTOCOL_TLS_CLIENT, ssl.PROTOCOL_TLS_SERVER)
    )
    return Credentials(secret_id(secret), client_context, server_context)


def etcd_pem_files(secrets: Sequence[ClusterSecret], hosts: Sequence[str]) -> tuple[bytes, bytes]:
    """Return the PEM files for etcd: the CA certificates, and a key with a certificate chain that is valid for `hosts`."""
    return _authorities(secrets, Encoding.PEM), _chain(secrets, hosts)


def etcd_client_context(secrets: Sequence[ClusterSecret]) -> ssl.SSLContext:
    """Return the TLS client context for connecting to an etcd that uses the files of `etcd_pem_files`."""
    return _context(ssl.PROTOCOL_TLS_CLIENT, _authorities(secrets, Encoding.DER), _chain(secrets))


def _authorities(secrets: Sequence[ClusterSecret], encoding: Encoding) -> bytes:
    keys = map(_authority_key, secrets)
    found = (_certificate(_AUTHORITY, key.public_key(), key) for key in keys)
    return b"".join(authority.public_bytes(encoding) for authority in found)


def _chain(secrets: Sequence[ClusterSecret], hosts: Sequence[str] = ()) -> bytes:
    """Return a new private key and its certificate chain, as PEM.

    The CA of the first cluster secret signs the certificate. The CAs of the other secrets cross-sign that CA.
    """
    authority_key, *others = map(_authority_key, secrets)
    own_key = Ed25519PrivateKey.generate()
    cross_signed = (_certificate(_AUTHORITY, authority_key.public_key(), other) for other in others)
    chain = [_certificate(_NODE, own_key.public_key(), authority_key, hosts), *cross_signed]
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
    context.options &= ~_OP_ENABLE_KTLS
    context.check_hostname = False  # the secret alone authenticates a node, at any address
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(cadata=trusted)
    _load_chain(context, chain)
    return context


def _load_chain(context: ssl.SSLContext, chain: bytes) -> None:
    """Load a private key and certificate chain into a TLS context.

    It uses an in-memory file, because `ssl` accepts only a path and the key must not be written to disk.
    """
    descriptor = machine.shared_memory(len(chain))
    try:
        machine.write_at(descriptor, chain, 0)
        context.load_cert_chain(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)
