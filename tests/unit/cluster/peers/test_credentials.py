"""TLS certificates derived from the cluster secret."""

from __future__ import annotations

import os
import ssl
import subprocess
import sys

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509 import load_der_x509_certificate

from objstore.cluster.peers.credentials import (
    credentials_of,
    etcd_client_context,
    etcd_pem_files,
    secret_id,
)
from objstore.cluster.peers.secret import new_secret

SECRET = new_secret(bytes(range(32)))
OTHER = new_secret(bytes(32))


def shake_hands(client_context, server_context):
    """Let two contexts open a connection in memory, and say one word each way."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = client_context.wrap_bio(to_client, to_server, server_hostname="any")
    server = server_context.wrap_bio(to_server, to_client, server_side=True)
    left = [client, server]
    while left:
        for side in tuple(left):
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                continue
            left.remove(side)
    client.write(b"there")
    server.write(b"back")
    assert (server.read(), client.read()) == (b"there", b"back")
    return client


def test_processes_with_the_same_secret_trust_each_other() -> None:
    connection = shake_hands(
        credentials_of(SECRET).client_context, credentials_of(SECRET).server_context
    )
    assert connection.version() == "TLSv1.3"


@pytest.mark.parametrize("there", [[SECRET], [SECRET, OTHER], [OTHER, SECRET], [OTHER]])
@pytest.mark.parametrize("here", [[SECRET, OTHER], [OTHER, SECRET]])
def test_etcd_certificates_stay_compatible_during_a_secret_rotation(tmp_path, here, there) -> None:
    """Nodes restart one by one, first with both secrets and then with the new one. etcd needs a quorum throughout."""
    for one, other in ((here, there), (there, here)):
        authorities, chain = etcd_pem_files(other, ["10.0.0.1"])
        (tmp_path / "chain").write_bytes(chain)
        server_context = ssl.create_default_context(
            ssl.Purpose.CLIENT_AUTH, cadata=authorities.decode("ascii")
        )
        server_context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # It stands in for etcd.
        server_context.verify_mode = ssl.CERT_REQUIRED
        server_context.load_cert_chain(tmp_path / "chain")
        assert shake_hands(etcd_client_context(one), server_context).version() == "TLSv1.3"


@pytest.mark.parametrize("is_caller_wrong", [True, False])
def test_different_secret_is_rejected_by_client_and_server(is_caller_wrong) -> None:
    own, other = credentials_of(SECRET), credentials_of(OTHER)
    lenient = (other.client_context, other.server_context)[not is_caller_wrong]
    lenient.verify_mode = ssl.CERT_NONE
    pair = (lenient, own.server_context) if is_caller_wrong else (own.client_context, lenient)
    with pytest.raises(ssl.SSLError):
        shake_hands(*pair)


def test_client_without_a_certificate_is_rejected() -> None:
    bare = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    bare.check_hostname, bare.verify_mode = False, ssl.CERT_NONE
    with pytest.raises(ssl.SSLError, match="PEER_DID_NOT_RETURN_A_CERTIFICATE"):
        shake_hands(bare, credentials_of(SECRET).server_context)


def test_ca_public_key_derived_from_a_cluster_secret_is_stable_across_releases() -> None:
    """Otherwise nodes could not connect during a rolling upgrade."""
    (authority,) = credentials_of(SECRET).client_context.get_ca_certs(binary_form=True)
    key = load_der_x509_certificate(authority).public_key()
    public = key.public_bytes(Encoding.Raw, PublicFormat.Raw).hex()
    assert public == "5bbb3e5db4ed8b93cd1a58a75dabeb7fa2e6892cc8927cdd5c3ba6b819ed52c6"
    assert secret_id(SECRET).hex() == "2cc2c180fee20936"


def test_system_configuration_cannot_enable_kernel_tls_between_nodes(tmp_path) -> None:
    (tmp_path / "openssl.cnf").write_text(
        "openssl_conf = a\n[a]\nssl_conf = b\n[b]\nsystem_default = c\n[c]\nOptions = KTLS\n"
    )
    code = """
import ssl
from objstore.cluster.peers import credentials, secret
ours = credentials.credentials_of(secret.new_secret(bytes(32)))
for context in (ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ours.client_context, ours.server_context):
    print(bool(context.options & 8))
"""
    variables = os.environ | {"OPENSSL_CONF": str(tmp_path / "openssl.cnf")}
    output = subprocess.check_output([sys.executable, "-c", code], env=variables, text=True)
    assert output.split() == [str(ssl.OPENSSL_VERSION_INFO >= (3,)), "False", "False"]
